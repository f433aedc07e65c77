//! Collects what this member's clients hold at the moment: sessions, ephemeral znodes and watches. A client that was
//! running before the recording began has asked for these earlier, so the recorded requests do not show them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringkeeper_machines::admin::recipes::split_sequence_number;
use ringkeeper_machines::shard::{SessionHolder, Shard};
use ringkeeper_remote::evidence::{Client, Live, Row};
use ringkeeper_state::access::{Action, Enforcer, Requester, kept_ids};
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{Id, SessionId, limits, path};

use crate::evidence::{identity, row_of};
use crate::{Control, Unanswered};

/// The bounds of `Live::clients`: their number, and the ephemerals of each. A client's first few siblings stand for the
/// others.
const CLIENTS_MAX: usize = 2000;
const EPHEMERALS_MAX: usize = 64;
const EPHEMERALS_BYTES_MAX: usize = 4096;
const SIBLINGS_MAX: usize = 8;

/// The most ephemerals that are examined, and the most watches.
const SCANNED_MAX: usize = 1_000_000;

struct Collector<'a> {
    control: &'a Control,
    /// Each session, with its index in `live.clients` if it is listed there.
    sessions: BTreeMap<SessionId, (SessionHolder, Option<usize>)>,
    live: Live,
}

pub(crate) async fn collect(control: &Control) -> Result<Live, Unanswered> {
    let Some(enforcer) = control.enforcer().await? else { return Ok(Live::default()) };
    // Each thing that a client holds is judged like the request that has made it. So the rows have the bounds of the
    // recorded rows, and leave out what the rules allow already.
    let [ephemerals, watches, subtree_watches] = [(); 3].map(|()| enforcer.without_records());
    let mut collector = Collector { control, sessions: BTreeMap::new(), live: Live::default() };
    collector.add_sessions().await?;
    collector.add_ephemerals(&ephemerals).await?;
    collector.add_watches(&watches, &subtree_watches).await?;
    let mut live = collector.live;
    let mut rows_of = |enforcer: &Enforcer| {
        let tables = Vec::from_iter(enforcer.files().map(|file| file.table()));
        live.is_incomplete |= tables.iter().any(|it| it.unlisted > 0);
        Vec::from_iter(tables.iter().flat_map(|it| &it.rows).map(row_of))
    };
    let (ephemerals, mut watches, subtrees) = (rows_of(&ephemerals), rows_of(&watches), rows_of(&subtree_watches));
    watches.extend(subtrees.into_iter().map(of_subtrees));
    Ok(Live { ephemerals, watches, ..live })
}

/// The row of recursive watches. One on `/` is only counted, because no row may stand for the whole tree.
fn of_subtrees(mut row: Row) -> Row {
    row.count_without_path += row.paths.extract_if(.., |it| it.path == "/").map(|it| it.count).sum::<u64>();
    row.paths.iter_mut().for_each(|it| it.is_subtree = true);
    row
}

fn requester(holder: &SessionHolder) -> Requester<'_> {
    Requester { ids: &holder.ids, address: holder.address }
}

/// Returns false if the client's list is full.
fn list_ephemeral(client: &mut Client, path: &str) -> bool {
    let (listed, parent) = (&mut client.ephemerals, path::parent(path));
    if listed.iter().filter(|it| path::parent(it) == parent).count() >= SIBLINGS_MAX {
        return true;
    }
    let bytes = listed.iter().map(String::len).sum::<usize>() + path.len();
    let fits = listed.len() < EPHEMERALS_MAX && bytes <= EPHEMERALS_BYTES_MAX;
    listed.extend(fits.then(|| path.to_owned()));
    fits
}

impl Collector<'_> {
    async fn add_sessions(&mut self) -> Result<(), Unanswered> {
        let (machines, clients) = (&self.control.machines, &mut self.live.clients);
        let mut indexes = BTreeMap::<(IpAddr, Vec<Id>), usize>::new();
        for number in 0..machines.shard_count()? {
            let mut next = Some(0);
            while let Some(from) = next {
                let holders;
                (holders, next) = machines.shard_at(number, move |shard, _, _| shard.session_holders(from)).await?;
                // The super user needs no rule.
                for holder in holders.into_iter().filter(|it| it.ids.iter().all(|id| id.scheme != SUPER)) {
                    let key = (holder.address, kept_ids(&requester(&holder), &self.control.auth));
                    let mut index = indexes.get(&key).copied();
                    if index.is_none() && clients.len() < CLIENTS_MAX {
                        let (address, identities) = (holder.address, key.1.iter().map(identity).collect());
                        index = Some(*indexes.entry(key).or_insert(clients.len()));
                        clients.push(Client { identities, address, is_start_seen: true, ephemerals: Vec::new() });
                    }
                    match index {
                        Some(index) => clients[index].is_start_seen &= holder.is_start_seen,
                        None => self.live.is_incomplete = true,
                    }
                    self.sessions.insert(holder.session, (holder, index));
                }
            }
        }
        Ok(())
    }

    async fn add_ephemerals(&mut self, judge: &Enforcer) -> Result<(), Unanswered> {
        let (mut next, slice) = (None, limits::CONSOLE_SLICE as usize);
        for _ in 0..SCANNED_MAX / slice {
            let found;
            (found, next) =
                self.control.machines.shard(move |shard, _, _| shard.tree().scan_ephemerals(next, slice)).await?;
            for info in found {
                // The other members report their own clients' ephemerals.
                let Some((holder, index)) = self.sessions.get(&info.stat.ephemeral_owner) else { continue };
                let path = info.znode.path();
                match split_sequence_number(path) {
                    Some((_, stem)) => judge.allows(&requester(holder), Action::CreateSequential, stem.as_bytes()),
                    None => judge.allows(&requester(holder), Action::Create, path.as_bytes()),
                };
                self.live.is_incomplete |= index.is_some_and(|at| !list_ephemeral(&mut self.live.clients[at], path));
            }
            if next.is_none() {
                return Ok(());
            }
        }
        self.live.is_incomplete = true;
        Ok(())
    }

    async fn add_watches(&mut self, judge: &Enforcer, subtree_judge: &Enforcer) -> Result<(), Unanswered> {
        let (machines, mut scanned) = (&self.control.machines, 0);
        for number in 0..machines.shard_count()? {
            let mut next = Some(0);
            while let Some(from) = next {
                if scanned >= SCANNED_MAX {
                    self.live.is_incomplete = true;
                    return Ok(());
                }
                let watches;
                let scan = move |shard: &mut Shard, _, _: &mut _| shard.session_watches(from);
                (watches, next) = machines.shard_at(number, scan).await?;
                scanned += watches.len();
                for (session, path, mode) in watches {
                    let Some((holder, _)) = self.sessions.get(&session) else { continue };
                    let judge = if mode == Mode::Recursive { subtree_judge } else { judge };
                    judge.allows(&requester(holder), Action::Read, path.as_bytes());
                }
            }
        }
        Ok(())
    }
}
