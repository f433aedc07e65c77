//! Recognises ZooKeeper recipes (locks, elections and groups) by the names of their ephemeral znodes, and finds
//! deadlocks between sessions.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::SessionId;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Lock,
    Election,
    Semaphore,
    /// A group, as kazoo calls it. All its members count as holders.
    Party,
    /// Sequential ephemerals of an unknown library. The lowest number counts as the holder, as in nearly all recipes.
    Unknown,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Lock => "lock",
            Kind::Election => "election",
            Kind::Semaphore => "semaphore",
            Kind::Party => "party",
            Kind::Unknown => "lock or election",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recipe {
    /// Empty if several libraries use such names.
    pub library: &'static str,
    pub kind: Kind,
    /// The holders first, then the waiters in queue order.
    pub contenders: Vec<Contender>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contender {
    /// The contender's index in the names that were passed to [`recognise`].
    pub index: usize,
    pub holds: bool,
    pub is_reader: bool,
}

/// The text that precedes the sequence number in a name, with the library and the recipe that use it.
const NAME_PATTERNS: &[(&str, &str, Kind)] = &[
    ("_shell__lock__", "ringkeeper shell", Kind::Lock),
    ("_elect__lock__", "ringkeeper shell", Kind::Election),
    ("__lock__", "kazoo", Kind::Lock),
    ("__rlock__", "kazoo", Kind::Lock),
    ("__READ__", "Curator", Kind::Lock),
    ("__WRIT__", "Curator", Kind::Lock),
    ("latch-", "Curator", Kind::Election),
    ("lease-", "Curator", Kind::Semaphore),
    ("lock-", "", Kind::Lock),
    ("json.info_", "Mesos", Kind::Election),
    ("n_", "", Kind::Election),
    ("member_", "", Kind::Party),
];

/// Precedes the sequence number of an *alias*: a second znode of `ringkeeper shell lock`, for clients that see only
/// names with `lock-`.
pub const ALIAS_STEM_END: &str = "-alias-lock-";

/// An alias repeats another contender of its session, so it has no place of its own in the queue.
pub fn is_alias(name: &str) -> bool {
    split_sequence_number(name).is_some_and(|(_, stem)| stem.ends_with(ALIAS_STEM_END))
}

/// Path suffixes of znodes whose owner is the leader, each with its system.
const LEADER_ZNODES: &[(&str, &str)] = &[
    ("/controller", "Kafka"),
    ("/hbase/master", "HBase"),
    ("/ActiveStandbyElectorLock", "Hadoop"),
    ("/overseer_elect/leader", "Solr"),
    ("/leader", ""),
];

/// The recipe that the ephemeral children of one znode follow.
pub fn recognise(names: &[&str]) -> Option<Recipe> {
    let mut queue: Vec<((u32, &str), usize)> =
        names.iter().enumerate().filter_map(|(index, name)| Some((split_sequence_number(name)?, index))).collect();
    queue.retain(|(_, index)| !is_alias(names[*index]));
    queue.sort_unstable();
    let Some(((_, first), _)) = queue.first() else {
        // No name has a sequence number. The only known recipe without such numbers is kazoo's party.
        let members = (0..names.len()).filter(|index| names[*index].ends_with("__party__"));
        let contenders: Vec<_> = members.map(|index| Contender { index, holds: true, is_reader: false }).collect();
        return (!contenders.is_empty()).then_some(Recipe { library: "kazoo", kind: Kind::Party, contenders });
    };
    let (_, library, kind) = *NAME_PATTERNS.iter().find(|it| first.ends_with(it.0)).unwrap_or(&("", "", Kind::Unknown));
    // Curator's names start with `_c_` and a UUID, whose first dash is at index 11. The Go client uses the same prefix,
    // but its UUID has no dashes.
    let is_curator = first.starts_with("_c_") && first.as_bytes().get(11) == Some(&b'-');
    // Readers share the lock, up to the first writer in the queue.
    let mut only_readers_so_far = true;
    let contenders = queue.iter().enumerate().map(|(position, ((_, stem), index))| {
        let is_reader = stem.ends_with("__rlock__") || stem.ends_with("__READ__");
        only_readers_so_far &= is_reader;
        let holds = position == 0 || only_readers_so_far || matches!(kind, Kind::Semaphore | Kind::Party);
        Contender { index: *index, holds, is_reader }
    });
    Some(Recipe { library: if is_curator { "Curator" } else { library }, kind, contenders: contenders.collect() })
}

/// Recognises an election that a client wins by creating one well-known ephemeral, such as Kafka's `/controller`.
pub fn recognise_leader_znode(path: &str) -> Option<Recipe> {
    let (_, library) = LEADER_ZNODES.iter().find(|(end, _)| path.ends_with(end))?;
    let contenders = vec![Contender { index: 0, holds: true, is_reader: false }];
    Some(Recipe { library, kind: Kind::Election, contenders })
}

/// The znodes of a semaphore. Its clients queue up for an ordinary lock, whose holder waits for a free lease.
pub struct SemaphorePaths {
    pub library: &'static str,
    /// The path of that lock.
    pub queue: String,
    /// Whether the first client in the queue creates its lease before one is free.
    pub leases_early: bool,
}

/// Recognises the children of `path` as leases. kazoo's names are plain UUIDs, so they count only if the queue exists.
pub fn recognise_leases(path: &str, names: &[&str]) -> Option<SemaphorePaths> {
    if names.iter().all(|name| name.len() == 32 && name.bytes().all(|it| it.is_ascii_hexdigit())) {
        return Some(SemaphorePaths { library: "kazoo", queue: format!("{path}-__lock__"), leases_early: false });
    }
    let queue = format!("{}/locks", path.strip_suffix("/leases")?);
    let Recipe { library, kind, .. } = recognise(names)?;
    (kind == Kind::Semaphore).then_some(SemaphorePaths { library, queue, leases_early: true })
}

/// Splits a name into its ten-digit sequence number and the text before that number.
pub fn split_sequence_number(name: &str) -> Option<(u32, &str)> {
    let (stem, digits) = name.split_at_checked(name.len().checked_sub(10)?)?;
    Some((digits.parse().ok().filter(|_| !digits.starts_with('+'))?, stem))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Vertex {
    Session(SessionId),
    Lock(usize),
}

/// Finds up to `max` deadlocks. Each claim is (lock number, session, whether the session holds the lock).
///
/// A deadlock is returned as a cycle of (session, lock) steps. Each session waits for its lock, which the session of
/// the next step holds.
pub fn cycles(claims: &BTreeSet<(usize, SessionId, bool)>, max: usize) -> Vec<Vec<(SessionId, usize)>> {
    let mut edges: BTreeMap<Vertex, Vec<Vertex>> = BTreeMap::new();
    for &(lock, session, holds) in claims {
        if holds {
            edges.entry(Vertex::Lock(lock)).or_default().push(Vertex::Session(session));
        } else if !claims.contains(&(lock, session, true)) {
            // The session waits for the lock. If it also held the lock, that would only be two threads of one client.
            edges.entry(Vertex::Session(session)).or_default().push(Vertex::Lock(lock));
        }
    }
    // A depth-first search that removes each edge as it follows it. `stack` is the current path, and `positions` has
    // the index of each vertex on it. Reaching such a vertex again closes a cycle.
    let (mut deadlocks, mut stack, mut positions) = (Vec::new(), Vec::new(), BTreeMap::new());
    while deadlocks.len() < max {
        let next = match stack.last() {
            Some(last) => edges.get_mut(last).and_then(Vec::pop),
            None => edges.keys().next().copied(),
        };
        let Some(next) = next else {
            let Some(done) = stack.pop() else { break };
            edges.remove(&done);
            positions.remove(&done);
            continue;
        };
        if let Some(&position) = positions.get(&next) {
            let cycle = [&stack[position..], &[next]].concat();
            let step = |pair: &[Vertex]| match *pair {
                [Vertex::Session(session), Vertex::Lock(lock)] => Some((session, lock)),
                _ => None,
            };
            deadlocks.push(cycle.windows(2).filter_map(step).collect());
        } else {
            positions.insert(next, stack.len());
            stack.push(next);
        }
    }
    deadlocks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holders(names: &[&str]) -> Vec<usize> {
        recognise(names).unwrap().contenders.iter().filter(|it| it.holds).map(|it| it.index).collect()
    }

    #[test]
    fn the_lowest_number_holds_and_readers_share_until_the_first_writer() {
        assert_eq!(holders(&["a__lock__0000000002", "b__lock__0000000001"]), [1]);
        let names = ["__READ__0000000001", "__READ__0000000002", "__WRIT__0000000003", "__READ__0000000004"];
        assert_eq!((holders(&names), holders(&names[2..])), (vec![0, 1], vec![0]));
        assert_eq!(recognise(&["host:1", "ééééé1", "", "+000000001"]), None);
    }

    #[test]
    fn an_alias_is_not_a_contender() {
        let recipe = recognise(&["_c_a-alias-lock-0000000001", "a_shell__lock__0000000000"]).unwrap();
        assert_eq!(recipe.contenders, [Contender { index: 1, holds: true, is_reader: false }]);
    }

    #[test]
    fn only_sessions_that_wait_for_each_other_are_a_cycle() {
        let [a, b, c] = [1, 2, 3].map(SessionId);
        let mut claims = BTreeSet::from([(0, b, true), (0, b, false), (0, a, false), (1, c, true), (1, b, false)]);
        assert!(cycles(&claims, 9).is_empty());
        claims.insert((0, c, false));
        assert_eq!(cycles(&claims, 9), [[(b, 1), (c, 0)]]);
    }
}
