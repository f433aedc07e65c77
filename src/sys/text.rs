//! Searches text.

/// The byte offset of the first occurrence of `lower` in `text`, ignoring ASCII case. `lower` must be in lower case.
// The console is optimized for size. If this were inlined there, its loops would not be vectorized.
#[inline(never)]
pub fn find_ignoring_ascii_case(text: &str, lower: &str) -> Option<usize> {
    text.to_ascii_lowercase().find(lower)
}
