//! Opens Apache's snapshots in their three forms: plain, gzip, and the stream format of snappy-java.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// Opens a snapshot file. Its first bytes tell the form.
pub(super) fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    decompressed(std::fs::File::open(path)?)
}

/// As [`open`], also for a pipe, whose first read may be short.
pub(super) fn decompressed<'a>(mut source: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    source.by_ref().take(SNAPPY_HEADER.len() as u64).read_to_end(&mut start)?;
    let input = BufReader::with_capacity(1 << 18, io::Cursor::new(start.clone()).chain(source));
    Ok(match &start {
        start if start.starts_with(GZIP_MAGIC) => Box::new(flate2::read::MultiGzDecoder::new(input)),
        start if is_packed(start) => Box::new(Snappy::new(input)?),
        _ => Box::new(input),
    })
}

/// Whether a file whose first bytes are `start` is compressed.
pub fn is_packed(start: &[u8]) -> bool {
    start.starts_with(GZIP_MAGIC) || start.starts_with(&SNAPPY_HEADER[..8])
}

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const SNAPPY_HEADER: [u8; 16] = *b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
/// The limit for one block. snappy-java makes blocks of 32 KiB, so a much larger one is damage.
const SNAPPY_BLOCK_BYTES_MAX: usize = 64 << 20;

/// Reads blocks of {length u32 big-endian, raw snappy} up to the end of the file.
struct Snappy<R> {
    source: R,
    /// The current block, decompressed.
    block: io::Cursor<Vec<u8>>,
    decoder: snap::raw::Decoder,
}

impl<R: Read> Snappy<R> {
    fn new(mut source: R) -> io::Result<Snappy<R>> {
        let mut header = [0; 16];
        source.read_exact(&mut header)?;
        if header != SNAPPY_HEADER {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "this is not a stream of snappy-java"));
        }
        Ok(Snappy { source, block: io::Cursor::default(), decoder: snap::raw::Decoder::new() })
    }

    /// Reads the next block; false at the end of the file.
    fn next_block(&mut self) -> io::Result<bool> {
        let mut length = [0; 4];
        if self.source.read(&mut length[..1])? == 0 {
            return Ok(false);
        }
        self.source.read_exact(&mut length[1..])?;
        let length = u32::from_be_bytes(length) as usize;
        if length > SNAPPY_BLOCK_BYTES_MAX {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("a snappy block of {length} bytes is too large"),
            ));
        }
        let mut compressed = Vec::new();
        (&mut self.source).take(length as u64).read_to_end(&mut compressed)?;
        if compressed.len() < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // The decoder takes as much memory as the block claims to need, so the claim is checked first.
        if snap::raw::decompress_len(&compressed).map_err(io::Error::other)? > SNAPPY_BLOCK_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a snappy block is too large when unpacked"));
        }
        self.block = io::Cursor::new(self.decoder.decompress_vec(&compressed).map_err(io::Error::other)?);
        Ok(true)
    }
}

impl<R: Read> Read for Snappy<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block.fill_buf()?.is_empty() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        self.block.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snappy_stream_is_its_blocks() {
        let mut stream = SNAPPY_HEADER.to_vec();
        for block in [&b"hello "[..], &[b'x'; 40_000]] {
            let compressed = snap::raw::Encoder::new().compress_vec(block).unwrap();
            stream.extend((compressed.len() as u32).to_be_bytes());
            stream.extend(compressed);
        }
        let mut plain = Vec::new();
        Snappy::new(&stream[..]).unwrap().read_to_end(&mut plain).unwrap();
        assert_eq!(plain.len(), 40_006);
        assert!(plain.starts_with(b"hello x"));
        stream.pop();
        assert!(Snappy::new(&stream[..]).unwrap().read_to_end(&mut Vec::new()).is_err());
        assert!(Snappy::new(&b"\x82SNAPPY\0\0\0\0\x02\0\0\0\x01"[..]).is_err());
    }
}
