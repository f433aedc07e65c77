//! Reads jute values from bytes that may still be incomplete. Links between members carry bare records: no frame gives
//! the length of a record in advance.

use super::Malformed;

const TOO_LONG: Malformed = Malformed("a field is longer than jute.maxbuffer can allow on this link");

/// Why a value could not be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lack {
    /// The value is not complete. Reading can succeed only when the [`Partial`] holds at least this many bytes, counted
    /// from its start.
    Bytes(usize),
    /// A string or buffer is longer than the reader allows.
    FieldTooLong,
    Malformed(Malformed),
}

impl From<Malformed> for Lack {
    fn from(fault: Malformed) -> Lack {
        Lack::Malformed(fault)
    }
}

impl Lack {
    /// The result for the reader of a stream: `None` while bytes are missing, or an error.
    #[inline]
    pub(crate) fn to_be_awaited<T>(self) -> Result<Option<T>, Malformed> {
        match self {
            Lack::Bytes(_) => Ok(None),
            Lack::FieldTooLong => Err(TOO_LONG),
            Lack::Malformed(fault) => Err(fault),
        }
    }
}

/// Reads values as [`Reader`](super::Reader) does, but distinguishes an incomplete value from a malformed one.
#[derive(Clone, Debug)]
pub struct Partial<'a> {
    bytes: &'a [u8],
    at: usize,
    field_bytes_max: usize,
}

impl<'a> Partial<'a> {
    /// Strings and buffers longer than `field_bytes_max` are malformed, even while they are incomplete.
    #[inline]
    pub fn new(bytes: &'a [u8], field_bytes_max: usize) -> Partial<'a> {
        Partial { bytes, at: 0, field_bytes_max }
    }

    /// How many bytes have been read.
    #[inline]
    pub fn taken(&self) -> usize {
        self.at
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Lack> {
        let array = self.bytes[self.at..].first_chunk::<N>().ok_or(Lack::Bytes(self.at + N))?;
        self.at += N;
        Ok(*array)
    }

    #[inline]
    pub fn i32(&mut self) -> Result<i32, Lack> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    #[inline]
    pub fn i64(&mut self) -> Result<i64, Lack> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// A buffer, or the bytes of a string; `None` is null.
    #[inline]
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, Lack> {
        let length = match self.i32()? {
            -1 => return Ok(None),
            length => usize::try_from(length).map_err(|_| Malformed("negative length"))?,
        };
        if length > self.field_bytes_max {
            return Err(Lack::FieldTooLong);
        }
        let end = self.at.saturating_add(length);
        let bytes = self.bytes.get(self.at..end).ok_or(Lack::Bytes(end))?;
        self.at = end;
        Ok(Some(bytes))
    }

    /// The bytes of a string that must not be null.
    #[inline]
    pub fn text(&mut self) -> Result<&'a [u8], Lack> {
        self.buffer()?.ok_or(Lack::Malformed(Malformed::NULL_STRING))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_told_from_what_is_wrong() {
        let bytes = [0, 0, 0, 3, b'a', b'b', b'c', 0xff, 0xff, 0xff, 0xff];
        let mut whole = Partial::new(&bytes, 3);
        assert_eq!((whole.text(), whole.buffer(), whole.taken()), (Ok(&b"abc"[..]), Ok(None), 11));
        assert_eq!(whole.i64(), Err(Lack::Bytes(19)));
        assert_eq!(Partial::new(&bytes[..2], 3).buffer(), Err(Lack::Bytes(4)));
        assert_eq!(Partial::new(&bytes[..6], 3).buffer(), Err(Lack::Bytes(7)));
        assert!(matches!(Partial::new(&bytes[..4], 2).buffer(), Err(Lack::FieldTooLong)));
        assert!(matches!(Partial::new(&[0xff, 0xff, 0xff, 0xfe], 2).buffer(), Err(Lack::Malformed(_))));
        assert_eq!(Partial::new(&bytes[7..], 2).text(), Err(Lack::Malformed(Malformed::NULL_STRING)));
    }
}
