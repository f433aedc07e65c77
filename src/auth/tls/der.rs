//! ASN.1 values as raw tag, length and content, for the places where no library's typed structures fit.
//!
//! Lengths are written by the `der` crate, but parsed here. That crate rejects a length that is encoded in more bytes
//! than necessary, and ringkeeper accepts stores and certificates with such lengths.

use ::der::{Encode, Length};

pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const OCTETS: u8 = 0x04;

/// Takes the first value off `bytes` and returns its content. Returns `None` if the value is truncated or has another
/// tag. A complete value with another tag is still consumed.
pub(super) fn take<'a>(bytes: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let (head, rest) = bytes.split_at_checked(2)?;
    // A byte below 0x80 is the length itself. 0x81 to 0x84 mean that the length follows in one to four bytes.
    let (length, rest) = match head[1] {
        short @ 0..=0x7f => (usize::from(short), rest),
        long @ 0x81..=0x84 => {
            let (length, rest) = rest.split_at_checked(usize::from(long - 0x80))?;
            (length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    let (value, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    (head[0] == tag).then_some(value)
}

/// The values that `bytes` consist of, each with its tag and length.
pub(super) fn split(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut values = Vec::new();
    while let before @ [tag, ..] = bytes {
        take(&mut bytes, *tag)?;
        values.push(&before[..before.len() - bytes.len()]);
    }
    Some(values)
}

/// A value of this tag, made of `parts`.
pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut bytes = vec![tag];
    Length::try_from(length).and_then(|length| length.encode_to_vec(&mut bytes)).expect("a value is below 4 GiB");
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_again_whatever_its_length() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let inner = vec![7; length];
            let mut bytes = encode(OCTETS, &[&inner[..length / 2], &inner[length / 2..]]);
            bytes.push(9);
            let mut rest = &bytes[..];
            assert_eq!(take(&mut rest, OCTETS), Some(&inner[..]));
            assert_eq!(rest, [9]);
            assert_eq!(take(&mut &bytes[..], SEQUENCE), None);
            assert_eq!(take(&mut &inner[..length.min(1)], OCTETS), None);
            assert!(length == 0 || take(&mut &bytes[..bytes.len() - 2], OCTETS).is_none());
        }
        assert_eq!(take(&mut &[0x04, 0x84, 0xff, 0xff, 0xff, 0xff][..], OCTETS), None);
        assert_eq!(take(&mut &[0x04, 0x80, 0, 0][..], OCTETS), None);
    }

    #[test]
    fn a_length_is_written_in_the_fewest_bytes_and_read_in_any_number() {
        for (length, head) in [(127, &[4, 127][..]), (128, &[4, 0x81, 128]), (256, &[4, 0x82, 1, 0])] {
            let content = vec![7; length];
            assert_eq!(encode(OCTETS, &[&content]), [head, &content].concat());
        }
        assert_eq!(take(&mut &[4, 0x82, 0, 1, 7][..], OCTETS), Some(&[7][..]));
    }
}
