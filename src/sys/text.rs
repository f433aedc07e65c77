//! Searches bytes for text.

/// The offset of the first occurrence of `lower` in `bytes`, ignoring ASCII case. `lower` must be in lower case.
// The console is optimized for size. If this were inlined there, its loops would not be vectorized.
#[inline(never)]
pub fn find_ignoring_ascii_case(bytes: &[u8], lower: &str) -> Option<usize> {
    memchr::memmem::find(&bytes.to_ascii_lowercase(), lower.as_bytes())
}
