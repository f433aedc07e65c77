//! A cursor that reads the items (ACLs, sessions or znodes) from one chunk of a snapshot file.

use zerocopy::FromBytes;

pub(super) struct Items<'a> {
    pub rest: &'a [u8],
}

/// Why an item of a chunk with a valid checksum cannot be decoded.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum ItemError {
    #[error("an item ends outside its chunk")]
    Truncated,
    #[error("a name is not UTF-8")]
    NotUtf8,
    #[error("a path is too long")]
    PathTooLong,
}

impl<'a> Items<'a> {
    pub(super) fn item<T: FromBytes>(&mut self) -> Result<T, ItemError> {
        let (item, rest) = T::read_from_prefix(self.rest).map_err(|_| ItemError::Truncated)?;
        self.rest = rest;
        Ok(item)
    }

    pub(super) fn bytes(&mut self, count: u32) -> Result<&'a [u8], ItemError> {
        let (bytes, rest) = self.rest.split_at_checked(count as usize).ok_or(ItemError::Truncated)?;
        self.rest = rest;
        Ok(bytes)
    }

    pub(super) fn text(&mut self, count: u32) -> Result<&'a str, ItemError> {
        std::str::from_utf8(self.bytes(count)?).map_err(|_| ItemError::NotUtf8)
    }
}
