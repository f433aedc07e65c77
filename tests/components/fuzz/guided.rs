//! One target under libFuzzer, which keeps the inputs that reach new code and mutates them. `tests/soak/fuzz.sh` builds this.

#![allow(unsafe_code)] // In libFuzzer's macros.

use std::sync::LazyLock;

use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};

use super::generator::Generator;
use super::{TARGETS, Target};

/// One input in so many is a new one of the target's own: mutations alone seldom get past a checksum.
const NEW_ONE_IN: usize = 4;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let wanted = std::env::var("RINGKEEPER_FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().map(|(target, _)| target).find(|target| target.name == wanted).unwrap_or_else(|| {
        println!("{}", TARGETS.map(|(target, _)| target.name).join(" "));
        eprintln!("RINGKEEPER_FUZZ_TARGET chooses one of these targets");
        std::process::exit(2)
    })
});

fuzz_target!(|input: &[u8]| (TARGET.run)(input));

fuzz_mutator!(|bytes: &mut [u8], size: usize, size_max: usize, seed: u32| {
    let mut rng = Generator::new(seed.into(), 0, 0);
    if !rng.one_in(NEW_ONE_IN) {
        return fuzzer_mutate(bytes, size, size_max);
    }
    let input = (TARGET.make)(&mut rng);
    let size = input.len().min(size_max);
    bytes[..size].copy_from_slice(&input[..size]);
    size
});
