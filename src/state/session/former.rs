//! Names of 0.1.0 that lead to today's items, so that its programs compile.

use ringkeeper_wire::base::SessionId;

use super::Passwords;

pub fn password(id: SessionId) -> [u8; 16] {
    Passwords::default().of(id)
}

pub fn password_is(id: SessionId, claimed: &[u8]) -> bool {
    Passwords::default().opens(id, claimed)
}
