//! The members' key (`zab/card.rs`) on its way between the replica and its file.

use ringkeeper_sys::random;
use ringkeeper_zab::card::Key;

use super::Peers;
use crate::disk::dynamic_config::{ZooCfg, read_key};
use crate::disk::epochs::Kept;
use crate::executor::machines::ReplicaMachine;

pub struct Keys {
    zoo_cfg: ZooCfg,
    pub kept: Option<Key>,
    /// `None` once the replica has been told.
    fresh: Option<Key>,
}

impl Keys {
    /// Blocks.
    pub fn read(zoo_cfg: ZooCfg) -> Keys {
        Keys { kept: read_key(&zoo_cfg), fresh: Some(random::secret()), zoo_cfg }
    }
}

impl Peers {
    /// Gives the replica the key at first, and keeps every other one that it has later.
    pub(super) fn keep_key(&mut self, machine: &mut impl ReplicaMachine) {
        let Some(keys) = &mut self.keys else { return };
        if let Some(fresh) = keys.fresh.take() {
            machine.on_keys(keys.kept, fresh);
        }
        if let Some(key) = machine.members_key().filter(|key| keys.kept.as_ref() != Some(key)) {
            keys.kept = Some(*key);
            self.epochs.submit(Kept::Key(keys.zoo_cfg.clone(), *key));
        }
    }
}
