//! The little of ASN.1's DER that stores need beside what libraries read: one value cut off, one value written.

pub const SEQUENCE: u8 = 0x30;
pub const OCTETS: u8 = 0x04;

/// Cuts the value with this tag off the front of `bytes`; `None` if there is another, or not all of it.
pub fn cut<'a>(bytes: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let (head, rest) = bytes.split_at_checked(2)?;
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
pub fn values(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut values = Vec::new();
    while let before @ [tag, ..] = bytes {
        cut(&mut bytes, *tag)?;
        values.push(&before[..before.len() - bytes.len()]);
    }
    Some(values)
}

/// A value of this tag, made of `parts`.
pub fn value(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut bytes = vec![tag];
    if length < 0x80 {
        bytes.push(length as u8);
    } else {
        let digits = length.to_be_bytes();
        let digits = &digits[digits.iter().take_while(|digit| **digit == 0).count()..];
        bytes.push(0x80 | digits.len() as u8);
        bytes.extend_from_slice(digits);
    }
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
            let mut bytes = value(OCTETS, &[&inner[..length / 2], &inner[length / 2..]]);
            bytes.push(9);
            let mut rest = &bytes[..];
            assert_eq!(cut(&mut rest, OCTETS), Some(&inner[..]));
            assert_eq!(rest, [9]);
            assert_eq!(cut(&mut &bytes[..], SEQUENCE), None);
            assert_eq!(cut(&mut &inner[..length.min(1)], OCTETS), None);
            assert!(length == 0 || cut(&mut &bytes[..bytes.len() - 2], OCTETS).is_none());
        }
        assert_eq!(cut(&mut &[0x04, 0x84, 0xff, 0xff, 0xff, 0xff][..], OCTETS), None);
        assert_eq!(cut(&mut &[0x04, 0x80, 0, 0][..], OCTETS), None);
    }
}
