//! Random bytes from the kernel.

use ringkeeper_auth::sasl::Nonces;

/// Texts that nobody can foretell, others each time this is called.
pub fn nonces() -> Nonces {
    Nonces::new(secret())
}

pub fn secret() -> [u8; 32] {
    let mut secret = [0; 32];
    getrandom::fill(&mut secret).expect("the kernel has random bytes");
    secret
}

/// A number that is another one for each start of each server.
pub fn seed() -> u64 {
    getrandom::u64().expect("the kernel has random bytes")
}
