//! Unpacks znode values that clients have compressed with gzip.

use std::io::{self, Read};

pub fn is_packed(value: &[u8]) -> bool {
    value.starts_with(b"\x1f\x8b")
}

/// `None` if the value unpacks to more than `bytes_max`. A megabyte of gzip can unpack to a gigabyte.
pub fn unpack(packed: &[u8], bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    flate2::read::MultiGzDecoder::new(packed).take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= bytes_max).then_some(bytes))
}
