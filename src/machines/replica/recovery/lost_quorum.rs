//! Plans `ringkeeper recover`, which builds a new ensemble after the quorum is permanently lost. The surviving member
//! with the newest data becomes the founder.
//!
//! If the operator gives a backup that is newer than every survivor, the founder starts with the backup's data instead.
//!
//! The plan depends only on those disks and that backup, not on their order or on who asks, so every survivor picks the
//! same founder. The founder is the new ensemble's only member and needs no votes. All others join by snapshot.
//!
//! The new ensemble starts in an epoch far above every old epoch. That keeps the two ensembles apart:
//!
//! - A client that has seen lost transactions is not "ahead" of the new ensemble. It is let in, and learns that its
//!   session has ended.
//! - A client that has seen the new ensemble is ahead of every old member, which refuses it.
//! - No zxid is given twice, so zxids stay good as fencing tokens.
//! - An old member that comes back loses every election against a new one, and no old leader takes a new member as
//!   its follower.
//!
//! Old members that return *as a quorum* could still elect a leader among themselves. So the operator must account for
//! every voter, either as a survivor or by declaring it lost.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::mail::Changes;
use ringkeeper_state::snapshot::SnapshotHead;
use ringkeeper_wire::base::{Epoch, ServerId, SessionId, WallMs, Xid, Zxid, path};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{EPOCH_JUMP_MAX, Member, View};

use super::{Inventory, State};

/// The lost members may have started epochs that no survivor has seen. The new epoch skips a multiple of this number to
/// stay above them. The multiple depends on the founder's id, so that two survivors that are recovered separately get
/// different zxids.
const EPOCH_SAFETY_GAP: i64 = 2048;

/// The facts on the disk of a stopped member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survivor {
    pub id: ServerId,
    pub accepted_epoch: i64,
    pub current_epoch: i64,
    /// The last transaction that can be read, committed or not.
    pub last_zxid: Zxid,
    /// The tree's digest after some of the last transactions.
    pub digests: BTreeMap<Zxid, i64>,
    /// Its own `server.N` line, which `view` may not have any more.
    pub own: Member,
    /// The members, as this server would start with them.
    pub view: View,
    /// Other member lists that the survivor has logged or was offered. Those newer than `view` may be committed.
    pub proposed: Vec<View>,
    /// The journal continues after `last_zxid`, but is unreadable there.
    pub is_damaged: bool,
}

impl Survivor {
    /// Zab's election order. A damaged journal may lack part of its epoch's initial history, so its currentEpoch is
    /// ignored.
    fn rank(&self) -> (Epoch, Zxid, ServerId) {
        let trusted_epoch = if self.is_damaged { Epoch::ZERO } else { Epoch(self.current_epoch) };
        (trusted_epoch.max(Epoch::of(self.last_zxid)), self.last_zxid, self.id)
    }

    fn views(&self) -> impl Iterator<Item = &View> {
        [&self.view].into_iter().chain(self.proposed.iter().filter(|next| next.version > self.view.version))
    }

    fn has_data(&self) -> bool {
        self.last_zxid > Zxid::ZERO
    }
}

/// The facts of a backup of the same ensemble. A backup has only committed transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupFacts {
    pub zxid: Zxid,
    /// The digest at `zxid`. `None` if the backup may also have later changes.
    pub digest: Option<i64>,
    /// The members in its `/zookeeper/config`.
    pub view: Option<View>,
}

/// The ensemble that takes the place of the lost one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewEnsemble {
    /// The survivor whose data is kept. All others discard theirs.
    pub founder: ServerId,
    /// The founder starts with the backup's data, and discards its own too.
    pub uses_backup: bool,
    /// Its acceptedEpoch and currentEpoch.
    pub epoch: i64,
    /// The founder alone, as a voter. The version is the first zxid of the epoch.
    pub view: View,
    /// All voters that the old ensemble may have had at its end.
    pub old_voters: BTreeMap<ServerId, Member>,
    /// The lost voters were a quorum without the survivors, so they may have acknowledged writes that no survivor has.
    pub may_lose_writes: bool,
}

/// Why recovery is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoRecovery {
    /// All survivors have empty disks.
    NoData,
    /// Two different disks have this id.
    Twice(ServerId),
    /// This server is given both as a survivor and as lost.
    NotLost(ServerId),
    /// This server is named as lost, and is in no list of members.
    Stranger(ServerId),
    /// These voters are neither survivors nor declared lost.
    Unaccounted(Vec<ServerId>),
    /// The survivors can elect a leader as they are.
    HasQuorum,
    /// Two survivors have different trees at the same zxid.
    OtherHistory(ServerId, ServerId, Zxid),
    /// This survivor and the backup have different trees at the backup's zxid.
    OtherBackup(ServerId),
    /// Two survivors have different voters under the same version.
    OtherMembers(ServerId, ServerId),
    /// The new epoch would be too close to the highest possible epoch.
    NoEpochLeft,
}

/// Plans the new ensemble. `lost`: the voters that the operator has declared to be gone for good.
pub fn plan_recovery(
    survivors: &[Survivor],
    lost: &BTreeSet<ServerId>,
    backup: Option<&BackupFacts>,
) -> Result<NewEnsemble, NoRecovery> {
    for (at, one) in survivors.iter().enumerate() {
        survivors[at + 1..].iter().try_for_each(|other| check_same_ensemble(one, other))?;
    }
    let with_data = || survivors.iter().filter(|it| it.has_data());
    let newest_survivor = with_data().max_by_key(|it| it.rank()).ok_or(NoRecovery::NoData)?;
    let contradicts = |it: &&Survivor| {
        backup.and_then(|backup| backup.digest.zip(it.digests.get(&backup.zxid))).is_some_and(|(its, own)| its != *own)
    };
    if let Some(id) = with_data().filter(contradicts).map(|it| it.id).min() {
        return Err(NoRecovery::OtherBackup(id));
    }
    // A survivor has every committed transaction up to its last one, and all those of the epochs before its own. If it
    // ends before the backup, all that it has beyond the backup's data was never committed.
    let (epoch, last_zxid, _) = newest_survivor.rank();
    let backup = backup.filter(|it| it.zxid > last_zxid.max(epoch.begin()) && mark("a recovery uses a newer backup"));
    // Consider the newest committed list of servers, and all lists proposed after it.
    let committed_version = with_data().map(|it| it.view.version).max().unwrap_or(0);
    let backup_view = backup.and_then(|it| it.view.as_ref()).filter(|view| view.version > committed_version);
    let all_views = || with_data().flat_map(Survivor::views).chain(backup_view);
    let mut views: Vec<&View> = all_views().filter(|view| view.version >= committed_version).collect();
    views.sort_by_key(|view| view.version);
    let is_survivor = |id: ServerId| survivors.iter().any(|it| it.id == id);
    let has_intact_data = |id: ServerId| with_data().any(|it| it.id == id && !it.is_damaged);
    // A quorum that lacks the backup's writes has lost data, and must not simply be started.
    if backup.is_none() && views.iter().all(|view| view.has_quorum_of(has_intact_data)) {
        return Err(NoRecovery::HasQuorum);
    }
    if let Some(id) = lost.iter().find(|id| is_survivor(**id)) {
        return Err(NoRecovery::NotLost(*id));
    }
    if let Some(id) = lost.iter().find(|id| !all_views().any(|view| view.members.contains_key(id))) {
        return Err(NoRecovery::Stranger(*id));
    }
    let members = views.iter().flat_map(|view| view.members.values());
    let old_voters: BTreeMap<_, _> = members.filter(|it| !it.observer).map(|it| (it.id, it.clone())).collect();
    let unaccounted: Vec<_> = old_voters.keys().copied().filter(|id| !is_survivor(*id) && !lost.contains(id)).collect();
    if !unaccounted.is_empty() {
        return Err(NoRecovery::Unaccounted(unaccounted));
    }
    let highest_epoch =
        survivors.iter().map(|it| Epoch(it.accepted_epoch).max(it.rank().0)).max().unwrap_or(Epoch::ZERO);
    let highest_epoch = backup.map_or(highest_epoch, |it| highest_epoch.max(Epoch::of(it.zxid)));
    // A leader normally picks an epoch above those of its voters, but refuses a jump of more than `EPOCH_JUMP_MAX`.
    // Going further than that ensures that an old leader cannot adopt a new member.
    let epoch =
        highest_epoch.0.saturating_add(EPOCH_JUMP_MAX + EPOCH_SAFETY_GAP * (1 + i64::from(newest_survivor.id.0 as u8)));
    if epoch > i64::from(i32::MAX) - EPOCH_JUMP_MAX {
        return Err(NoRecovery::NoEpochLeft);
    }
    let members = [(newest_survivor.id, Member { observer: false, ..newest_survivor.own.clone() })].into();
    Ok(NewEnsemble {
        founder: newest_survivor.id,
        uses_backup: backup.is_some(),
        epoch,
        view: View { members, version: Zxid::begin_of(epoch).0, ..View::default() },
        old_voters,
        may_lose_writes: backup.is_some() || views.iter().any(|view| view.has_quorum_of(|id| !has_intact_data(id))),
    })
}

/// Whether two disks can belong to two members of one ensemble.
fn check_same_ensemble(one: &Survivor, other: &Survivor) -> Result<(), NoRecovery> {
    let (low, high) = (one.id.min(other.id), one.id.max(other.id));
    if low == high {
        return Err(NoRecovery::Twice(low));
    }
    if !one.has_data() || !other.has_data() {
        return Ok(());
    }
    if one.view.version == other.view.version && !one.view.voters().eq(other.view.voters()) {
        return Err(NoRecovery::OtherMembers(low, high));
    }
    match one.digests.iter().find(|(zxid, digest)| other.digests.get(zxid).is_some_and(|theirs| theirs != *digest)) {
        Some((zxid, _)) => Err(NoRecovery::OtherHistory(low, high, *zxid)),
        None => Ok(()),
    }
}

impl NewEnsemble {
    /// The data that the new ensemble starts with. No session id of the founder's `own` state or of the `backup` is
    /// issued again.
    pub fn choose_state(&self, own: State, backup: Option<State>) -> State {
        let Some(backup) = backup else { return own };
        let (mut chosen, other) = if self.uses_backup { (backup, own) } else { (own, backup) };
        chosen.highest_ids.note(other.highest_ids.of(self.founder.0 as u8));
        chosen
    }

    /// Turns the founder's last state into the new ensemble's first state. Returns the header for its snapshot, which
    /// supersedes all files in `old`.
    ///
    /// All sessions end. A session that went on might see its own writes undone, or hold a lock that a lost transaction
    /// gave away.
    pub fn found(&self, state: &mut State, old: &Inventory, time: WallMs) -> SnapshotHead {
        state.zxid = Zxid::begin_of(self.epoch);
        state.sessions.clear();
        let text = self.view.to_text();
        let members = Txn::Reconfig { path: path::CONFIG.into(), data: Some(text.as_bytes().into()), version: -1 };
        let owners: BTreeSet<SessionId> = state.tree.sessions_with_ephemerals().collect();
        let session_closes = owners.into_iter().map(|owner| (owner, Txn::CloseSession { ephemerals: None }));
        for (session, txn) in session_closes.chain([(SessionId::NONE, members)]) {
            let header = TxnHeader { session, cxid: Xid(0), zxid: state.zxid, time };
            // Only the list of members can fail: a tree from before ZooKeeper 3.5 has no znode for it.
            let _ = state.tree.apply(&header, &txn, &mut Changes::new());
        }
        SnapshotHead {
            zxid: state.zxid,
            wall: time,
            digest: state.tree.digest(),
            max_session: state.highest_ids.of(self.founder.0 as u8),
            // A start ignores all segments below the floor, which here means all old segments.
            floor: SegmentId(old.segments.last().map_or(old.floor, |last| old.floor.max(*last)).0 + 1),
            // No journal belongs to this snapshot yet.
            journal: 0,
            epoch: self.epoch,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(voters: &[i64], version: i64) -> View {
        let lines: String = voters.iter().map(|id| format!("server.{id}=zk{id}:2888:3888\n")).collect();
        View { version, ..View::parse(&lines).unwrap() }
    }

    /// A survivor of an ensemble of five voters.
    fn survivor(id: i64, current_epoch: i64, last: i64) -> Survivor {
        Survivor {
            id: ServerId(id),
            accepted_epoch: current_epoch,
            current_epoch,
            last_zxid: Zxid(last),
            digests: [(Zxid(last), last)].into(),
            view: view(&[1, 2, 3, 4, 5], 0),
            own: view(&[id], 0).members[&ServerId(id)].clone(),
            proposed: Vec::new(),
            is_damaged: false,
        }
    }

    /// The decision, which must be the same in the opposite order.
    fn plan(survivors: &[&Survivor], lost: &[i64]) -> Result<NewEnsemble, NoRecovery> {
        let lost = lost.iter().copied().map(ServerId).collect();
        let mut survivors: Vec<Survivor> = survivors.iter().copied().cloned().collect();
        let decided = plan_recovery(&survivors, &lost, None);
        survivors.reverse();
        assert_eq!(decided, plan_recovery(&survivors, &lost, None));
        decided
    }

    #[test]
    fn a_backup_is_used_only_if_it_is_newer_and_then_sets_the_epoch_and_the_voters() {
        let with = |survivor: Survivor, zxid: i64, view: Option<View>| {
            let backup = BackupFacts { zxid: Zxid(zxid), digest: Some(zxid), view };
            plan_recovery(&[survivor], &[2, 3, 4, 5].map(ServerId).into(), Some(&backup))
        };
        let one = || survivor(1, 4, 0x4_0000_0009);
        let used = [0x3_0000_00ff, 0x4_0000_0009, 0x4_0000_000a, 0x5_0000_0000].map(|zxid| with(one(), zxid, None));
        assert_eq!(used.map(|it| it.unwrap().uses_backup), [false, false, true, true]);
        assert!(!with(survivor(1, 5, 0x4_0000_0009), 0x5_0000_0000, None).unwrap().uses_backup);
        assert!(with(one(), 0x0400_0000_0000_0001, None).unwrap().epoch > 0x0400_0000 + EPOCH_JUMP_MAX);
        let grown = Some(view(&[1, 2, 3, 4, 5, 6], 0x4_0000_000a));
        assert_eq!(with(one(), 0x4_0000_000a, grown), Err(NoRecovery::Unaccounted(vec![ServerId(6)])));
        let other = Survivor { digests: [(Zxid(0x4_0000_0009), 1)].into(), ..one() };
        assert_eq!(with(other, 0x4_0000_0009, None), Err(NoRecovery::OtherBackup(ServerId(1))));
    }

    #[test]
    fn the_newest_lineage_goes_on_in_zabs_order() {
        let founder = |one: &Survivor, other: &Survivor| plan(&[one, other], &[3, 4, 5]).unwrap().founder.0;
        let two = survivor(2, 4, 0x4_0000_0009);
        assert_eq!(founder(&survivor(1, 4, 0x4_0000_000a), &two), 1);
        assert_eq!(founder(&survivor(1, 4, 0x4_0000_0009), &two), 2);
        let later = survivor(1, 5, 0x4_0000_0007);
        assert_eq!(founder(&later, &two), 1, "epoch 5 began without 8 and 9, so they were never committed");
        assert_eq!(founder(&Survivor { is_damaged: true, ..later }, &two), 2);
        assert_eq!(founder(&survivor(1, 9, 0), &two), 2);
    }

    #[test]
    fn the_new_epoch_is_out_of_every_old_leaders_reach() {
        let (one, two) = (survivor(1, 4, 0x4_0000_0009), survivor(2, 4, 0x4_0000_0001));
        let new = plan(&[&one, &Survivor { accepted_epoch: 70_000, ..two.clone() }], &[3, 4, 5]).unwrap();
        assert!(new.epoch > 70_000 + EPOCH_JUMP_MAX && new.may_lose_writes);
        assert_eq!(new.view, view(&[1], new.epoch << 32));
        assert_ne!(plan(&[&one], &[2, 3, 4, 5]).unwrap().epoch, plan(&[&two], &[1, 3, 4, 5]).unwrap().epoch);
        assert_eq!(plan(&[&Survivor { accepted_epoch: i64::MAX, ..one }], &[2, 3, 4, 5]), Err(NoRecovery::NoEpochLeft));
    }

    #[test]
    fn every_voter_is_shown_or_named_as_lost() {
        let [one, two, three] = [1, 2, 3].map(|id| survivor(id, 1, 0x1_0000_0001));
        assert_eq!(plan(&[&one], &[3, 4, 5]), Err(NoRecovery::Unaccounted(vec![ServerId(2)])));
        assert_eq!(plan(&[&one], &[1, 2, 3, 4, 5]), Err(NoRecovery::NotLost(ServerId(1))));
        assert_eq!(plan(&[&one], &[2, 3, 4, 5, 6]), Err(NoRecovery::Stranger(ServerId(6))));
        assert_eq!(plan(&[&one, &two, &three], &[4, 5]), Err(NoRecovery::HasQuorum));
        assert!(plan(&[&one, &two, &survivor(3, 0, 0)], &[4, 5]).is_ok(), "an empty disk has no vote");
        assert_eq!(plan(&[&survivor(3, 0, 0)], &[1, 2, 4, 5]), Err(NoRecovery::NoData));
        let moving = Survivor { proposed: vec![view(&[3, 6, 7], 0x1_0000_0001)], ..three };
        assert_eq!(plan(&[&one, &two, &moving], &[4, 5, 6]), Err(NoRecovery::Unaccounted(vec![ServerId(7)])));
        let of_two = Survivor { view: view(&[1, 2], 0), ..one };
        assert!(!plan(&[&of_two], &[2]).unwrap().may_lose_writes, "each commit needed both");
    }

    #[test]
    fn survivors_that_disagree_are_refused() {
        let (one, two) = (survivor(1, 1, 0x1_0000_0005), survivor(2, 1, 0x1_0000_0007));
        assert_eq!(plan(&[&one, &one], &[2, 3, 4, 5]), Err(NoRecovery::Twice(one.id)));
        let forked = Survivor { digests: [(one.last_zxid, 0)].into(), ..two.clone() };
        assert_eq!(plan(&[&one, &forked], &[3, 4, 5]), Err(NoRecovery::OtherHistory(one.id, two.id, one.last_zxid)));
        let foreign = Survivor { view: view(&[1, 2, 3], 0), ..two };
        assert_eq!(plan(&[&one, &foreign], &[3, 4, 5]), Err(NoRecovery::OtherMembers(one.id, foreign.id)));
    }
}
