//! Names of 0.1.0 that lead to today's items, so that its programs compile.

use super::Passwords;
use crate::base::SessionId;

pub fn password(id: SessionId) -> [u8; 16] {
    Passwords::default().of(id)
}

pub fn password_is(id: SessionId, claimed: &[u8]) -> bool {
    Passwords::default().opens(id, claimed)
}
