//! Derives a session's password from its id. Passwords are not stored, and every member derives the same password, so a
//! client can move between members.
//!
//! ZooKeeper uses the id alone (parity SE-04..SE-07), so any client can compute the passwords of other sessions. A
//! secret that all members share prevents that.

use std::fmt;

use digest::Digest;
use ringkeeper_wire::base::SessionId;
use sha2::Sha256;
use subtle::ConstantTimeEq;

use super::{IdRanges, Secret};

/// Makes and checks passwords. By default they are ZooKeeper's.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Passwords {
    /// The hash of the secret. `None` selects ZooKeeper's passwords.
    key: Option<Key>,
    /// The operator has configured which kind of password to use. If not, the servers generate a secret.
    is_chosen: bool,
    /// The previous secret. Its passwords are still accepted, for clients that have not reconnected since the change.
    previous_key: Option<Key>,
    /// Sessions that are older than the secret, whose clients may still have ZooKeeper's password.
    sessions_before_secret: IdRanges,
    /// Those sessions are also given ZooKeeper's password when they reconnect, so that they can return to Apache.
    are_old_passwords_kept: bool,
}

type Key = [u8; 32];

impl Passwords {
    pub fn with_secret(secret: &str) -> Passwords {
        Passwords { key: Some(Sha256::digest(secret).into()), ..Passwords::without_secret() }
    }

    pub fn without_secret() -> Passwords {
        Passwords { is_chosen: true, ..Passwords::default() }
    }

    pub fn is_chosen(&self) -> bool {
        self.is_chosen
    }

    pub fn has_secret(&self) -> bool {
        self.key.is_some()
    }

    /// For a secret that is in force.
    pub fn of_standalone(secret: &Secret) -> Passwords {
        let passwords = Passwords::default().after(secret);
        Passwords { key: passwords.previous_key, previous_key: None, ..passwords }
    }

    /// While the secret is suspended, the passwords are ZooKeeper's, but those from the secret stay valid.
    pub fn of_member(secret: &Secret) -> Passwords {
        match secret.is_in_force() {
            true => Passwords { are_old_passwords_kept: true, ..Passwords::of_standalone(secret) },
            false => Passwords::default().after(secret),
        }
    }

    /// Also accepts the passwords that clients may have from the time of `former`.
    pub fn after(self, former: &Secret) -> Passwords {
        let previous_key = former.phrase().and_then(|phrase| Passwords::with_secret(&phrase).key);
        Passwords { previous_key, sessions_before_secret: former.older_sessions.clone().unwrap_or_default(), ..self }
    }

    pub fn of(&self, id: SessionId) -> [u8; 16] {
        let key = self.key.filter(|_| !(self.are_old_passwords_kept && self.sessions_before_secret.contains(id)));
        key.map_or_else(|| zookeeper_password(id), |key| keyed_password(key, id))
    }

    /// Whether `claimed` is a valid password for the session. No password is valid for id 0 (parity SE-07).
    pub fn opens(&self, id: SessionId, claimed: &[u8]) -> bool {
        let passwords = [
            self.previous_key.map(|key| keyed_password(key, id)),
            self.key.map(|key| keyed_password(key, id)),
            (self.key.is_none() || self.sessions_before_secret.contains(id)).then(|| zookeeper_password(id)),
        ];
        let mut accepted = passwords.into_iter().flatten();
        id != SessionId::NONE && accepted.any(|password| claimed.ct_eq(&password).into())
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.key.is_some() { "with a secret" } else { "ZooKeeper's" })
    }
}

fn keyed_password(key: Key, id: SessionId) -> [u8; 16] {
    let hash = Sha256::new().chain_update(key).chain_update(id.0.to_be_bytes()).finalize();
    std::array::from_fn(|at| hash[at])
}

const SALT: i64 = 0xb341_5c00;
const MULTIPLIER: u64 = 0x5_deec_e66d;
const MASK: u64 = (1 << 48) - 1;

/// ZK: ZooKeeperServer.generatePasswd.
fn zookeeper_password(id: SessionId) -> [u8; 16] {
    // The same algorithm as java.util.Random.nextBytes.
    let mut state = ((id.0 ^ SALT) as u64 ^ MULTIPLIER) & MASK;
    let mut password = [0; 16];
    for word in password.chunks_exact_mut(4) {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(0xb) & MASK;
        word.copy_from_slice(&((state >> 16) as u32).to_le_bytes());
    }
    password
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_the_ones_zookeeper_makes() {
        let passwords = Passwords::default();
        for (id, expected) in [
            (0x0100_0000_0000_0000, 0xf22a_cd4a_97e6_9d6d_20a4_9bb6_38ea_db38),
            (0x1, 0x054c_c74a_3732_7db2_15e7_02e2_0c73_f005),
            (-1, 0x20f6_2cb5_648d_c2d7_7147_1c8a_2486_a9ee),
            (0x1000_abcd_1234_0000, 0x6ed4_85dc_6378_d327_fcff_7770_e4ae_06cd_u128),
        ] {
            let id = SessionId(id);
            assert_eq!(passwords.of(id), expected.to_be_bytes());
            assert!(passwords.opens(id, &expected.to_be_bytes()));
            assert!(!passwords.opens(id, &[0; 16]));
        }
        assert!(!passwords.opens(SessionId::NONE, &passwords.of(SessionId::NONE)));
    }
}
