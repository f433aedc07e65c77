//! Former names of public methods, so that programs written for a release compile.

use super::SplitMix64;

#[doc(hidden)]
impl SplitMix64 {
    pub fn throw(&mut self) -> u64 {
        self.next_u64()
    }
}
