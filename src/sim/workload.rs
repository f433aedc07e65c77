//! Generates the random requests of simulated clients, including invalid requests.
//!
//! They cover every operation of the protocol, on a small number of paths, so that clients affect each other.

use ringkeeper_wire::base::{Acl, Id, Perms, limits};
use ringkeeper_wire::marks::mark;

use super::client_checker::KNOWN_DIGESTS;
use super::model::Model;
use super::protocol::Op;
use super::quotas;
use super::rng::Rng;

/// The paths for writes. There are few, so that two clients often use the same one.
const PATHS: [&str; 16] = [
    "/a",
    "/b",
    "/c",
    "/d",
    "/a/x",
    "/a/y",
    "/b/x",
    "/b/y",
    "/c/q",
    "/a/x/1",
    "/a/x/2",
    "/b/x/1",
    "/c/q/r",
    "/e",
    "/e/f",
    "/zookeeper/n",
];
/// Invalid paths.
const BAD_PATHS: [&str; 8] = ["", "a", "/a/", "/a//x", "/a/./x", "/..", "/nul\0", "a/b"];
const SYSTEM_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];
/// Operations with at least one field, so that an empty record is malformed.
const BREAKABLE: [i32; 20] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 14, 15, 17, 18, 19, 21, 22, 104, 105, 106];
/// Opcodes that the server does not accept as a request.
const UNKNOWN: [i32; 6] = [0, 10, 13, 23, 99, 1000];

/// The next request of a client.
pub(crate) fn next(rng: &mut Rng, model: &Model) -> Op {
    // Lets the scripted scenarios assert that they use no random requests.
    _ = mark("the workload is drawn");
    if model.quotas && rng.chance(40) {
        return quotas::ask(rng);
    }
    // One weight for each arm. Watch mode 7, watch kinds 0 and 6, and page limit 0 are invalid on purpose.
    match rng.weighted(&[24, 10, 14, 3, 10, 6, 8, 14, 8, 4, 3, 2, 2, 2, 6, 3, 3, 2, 6, 3, 1]) {
        0 => create(rng, model),
        1 => Op::Delete { path: target(rng, model), version: version(rng) },
        2 => Op::SetData { path: target(rng, model), data: data(rng), version: version(rng) },
        3 => Op::SetAcl { path: target(rng, model), acl: acl(rng), version: version(rng) },
        4 => Op::Multi((0..rng.between(0, 5)).map(|_| multi_op(rng, model)).collect()),
        5 => Op::Sync { path: path(rng, model) },
        6 => Op::Exists { path: path(rng, model), watch: rng.chance(400) },
        7 => Op::GetData { path: path(rng, model), watch: rng.chance(400) },
        8 => Op::GetChildren { path: path(rng, model), watch: rng.chance(400), with_stat: rng.chance(500) },
        9 => Op::MultiRead(
            (0..rng.between(0, 4))
                .map(|_| match rng.chance(500) {
                    true => Op::GetData { path: path(rng, model), watch: rng.chance(200) },
                    false => Op::GetChildren { path: path(rng, model), watch: rng.chance(200), with_stat: false },
                })
                .collect(),
        ),
        10 => Op::GetAcl { path: path(rng, model) },
        11 => Op::GetEphemerals {
            prefix: match rng.below(4) {
                0 => None,
                1 => Some(String::new()),
                2 => Some("/".into()),
                _ => Some(rng.pick(&PATHS)[..2].into()),
            },
        },
        12 => Op::GetAllChildrenNumber { path: path(rng, model) },
        13 => Op::WhoAmI,
        14 => Op::AddWatch { path: path(rng, model), mode: if rng.chance(30) { 7 } else { rng.below(2) as i32 } },
        15 => Op::CheckWatches { path: path(rng, model), kind: rng.below(7) as i32 },
        16 => Op::RemoveWatches { path: path(rng, model), kind: rng.below(7) as i32 },
        17 => Op::Ping,
        18 => keeper_write(rng, model),
        19 => Op::Page {
            path: path(rng, model),
            after: rng.pick(&["", "", "a", "b0", "x"]).to_string(),
            limit: rng.below(5) as i32,
        },
        _ => match rng.below(10) {
            0 => Op::Unknown { code: *rng.pick(&UNKNOWN) },
            _ => Op::Broken { code: *rng.pick(&BREAKABLE), body: vec![0; rng.index(4)] },
        },
    }
}

/// An auth with one of the known identities, for linearizable reads, or with an unknown scheme.
pub(crate) fn auth(rng: &mut Rng) -> Op {
    _ = mark("the workload is drawn");
    match rng.below(20) {
        0 => Op::Auth { scheme: "nonesuch", credential: b"x" },
        1 => Op::Auth { scheme: "ip", credential: b"" },
        2..8 => Op::Auth { scheme: "linearizable", credential: b"" },
        _ => Op::Auth { scheme: "digest", credential: rng.pick(&KNOWN_DIGESTS).0.as_bytes() },
    }
}

/// Whether the server closes the connection after its reply to this request.
pub(crate) fn ends_connection(op: &Op) -> bool {
    matches!(op, Op::Unknown { .. } | Op::Auth { scheme: "nonesuch", .. })
}

/// A write of ClickHouse Keeper: checkNotExists (501), createIfNotExists (502), removeRecursive (503) or tryRemove
/// (505).
fn keeper_write(rng: &mut Rng, model: &Model) -> Op {
    let (code, op) = match rng.below(6) {
        0 => (501, Op::Check { path: target(rng, model), version: version(rng) }),
        1..4 => {
            let (path, flags) = (new_path(rng, model, false), *rng.pick(&[0, 0, 0, 1, 2]));
            (502, Op::Create { code: 1, path, data: data(rng), acl: acl(rng), flags, ttl: 0 })
        }
        4 => (503, Op::Delete { path: target(rng, model), version: *rng.pick(&[-1, 0, 1, 2, 100]) }),
        _ => (505, Op::Delete { path: target(rng, model), version: version(rng) }),
    };
    Op::Keeper(code, Box::new(op))
}

/// The flags are ZooKeeper's create modes: 0 persistent, 1 ephemeral, 2 and 3 their sequential forms, 4 container, 5
/// TTL, 6 sequential TTL. A TTL must be positive and below 2^40 ms.
fn create(rng: &mut Rng, model: &Model) -> Op {
    // The opcodes are create (1), create2 (15), createContainer (19) and createTTL (21). The last arm is invalid.
    let (code, flags, ttl) = match rng.weighted(&[30, 12, 16, 8, 4, 4, 4, 1]) {
        0 => (1, 0, 0),
        1 => (15, 0, 0),
        2 => (*rng.pick(&[1, 15]), 1, 0),
        3 => (*rng.pick(&[1, 15]), *rng.pick(&[2, 2, 3]), 0),
        4 => (19, 4, 0),
        5 => (21, 5, rng.between(1, 60_000) as i64),
        6 => (21, 6, rng.between(1, 60_000) as i64),
        _ => match rng.below(4) {
            0 => (21, 5, 0),
            1 => (1, 7, 0),
            2 => (21, 5, 1 << 40),
            _ => (15, -1, 0),
        },
    };
    Op::Create {
        code,
        path: new_path(rng, model, matches!(flags, 2 | 3 | 6)),
        data: data(rng),
        acl: acl(rng),
        flags,
        ttl,
    }
}

/// A random operation for a multi. It may fail, but it is never malformed.
fn multi_op(rng: &mut Rng, model: &Model) -> Op {
    match rng.below(10) {
        0..4 => loop {
            let op = create(rng, model);
            // Draw again if the flags do not fit the opcode, or the ACL is null. Either would make the whole multi
            // malformed (parity MU-17).
            if let Op::Create { code, flags, ttl, acl: Some(_), .. } = &op
                && ((0..=3).contains(flags)
                    || (*code == 19 && *flags == 4)
                    || (*code == 21 && (1..1 << 40).contains(ttl)))
            {
                return op;
            }
        },
        4..7 => Op::SetData { path: target(rng, model), data: data(rng), version: version(rng) },
        7 => Op::Delete { path: target(rng, model), version: version(rng) },
        _ => Op::Check { path: path(rng, model), version: version(rng) },
    }
}

fn new_path(rng: &mut Rng, model: &Model, sequential: bool) -> String {
    if rng.chance(15) {
        return (*rng.pick(&BAD_PATHS)).into();
    }
    let below_something = rng.chance(if sequential { 600 } else { 150 });
    if !below_something {
        return (*rng.pick(&PATHS)).into();
    }
    let parent = target(rng, model);
    let parent = parent.trim_end_matches('/');
    match sequential && rng.chance(300) {
        true => format!("{parent}/"),
        false => format!("{parent}/{}", rng.pick(&["n", "m", "seq-"])),
    }
}

/// The path for a write. Only [`quotas::ask`] writes the znodes of quotas.
fn target(rng: &mut Rng, model: &Model) -> String {
    loop {
        let path = path(rng, model);
        if !path.starts_with("/zookeeper/quota/") {
            return path;
        }
    }
}

/// A path: mostly of a znode that exists, or could exist.
pub(crate) fn path(rng: &mut Rng, model: &Model) -> String {
    let path = any_path(rng, model);
    // With `leader_versions_config`, the first leader changes `/zookeeper/config` without a transaction. The model
    // cannot predict the result, so avoid that znode.
    if model.leader_versions_config && path == super::model::CONFIG { "/".into() } else { path }
}

fn any_path(rng: &mut Rng, model: &Model) -> String {
    match rng.below(100) {
        0 => (*rng.pick(&BAD_PATHS)).into(),
        1..4 => (*rng.pick(&SYSTEM_PATHS)).into(),
        4..50 => (*rng.pick(&PATHS)).into(),
        _ => {
            let count = model.tree_at(i64::MAX).count();
            let nth = rng.index(count);
            model.tree_at(i64::MAX).nth(nth).map_or("/", |(path, _)| path).into()
        }
    }
}

/// An expected version: mostly "any", sometimes a plausible one, and sometimes one that is almost surely wrong.
fn version(rng: &mut Rng) -> i32 {
    match rng.below(10) {
        0..6 => -1,
        6..9 => rng.below(3) as i32,
        _ => 77,
    }
}

fn data(rng: &mut Rng) -> Option<Vec<u8>> {
    let length = match rng.below(100) {
        0..6 => return None,
        6..12 => 0,
        12..96 => rng.between(1, 40),
        _ => rng.between(500, 12_000),
    };
    let byte = rng.next() as u8;
    Some((0..length).map(|at| byte.wrapping_add(at as u8)).collect())
}

/// Mostly the open ACL. The first four arms are invalid lists.
fn acl(rng: &mut Rng) -> Option<Vec<Acl>> {
    let entry = |perms: i32, scheme: &str, id: &str| Acl { perms, id: Id::new(scheme, id) };
    let open = entry(Perms::ALL, "world", "anyone");
    Some(match rng.below(40) {
        0 => return None,
        1 => vec![],
        2 => vec![entry(Perms::ALL, "nonesuch", "x")],
        3 => vec![entry(Perms::ALL, "world", "somebody")],
        4 | 5 => vec![entry(Perms::ALL, "auth", "")],
        6 | 7 => vec![entry(Perms::ALL, "digest", KNOWN_DIGESTS[0].1), entry(Perms::READ, "world", "anyone")],
        8 => vec![entry(Perms::ALL, "digest", KNOWN_DIGESTS[1].1)],
        9 => vec![entry(Perms::ALL, "ip", "127.0.0.1"), entry(Perms::READ | Perms::CREATE, "world", "anyone")],
        // A duplicate entry, and an unknown permission bit.
        10 => vec![open.clone(), open, entry(Perms::ADMIN | 64, "world", "anyone")],
        // A list around the maximum length. Unused permission bits make its entries distinct.
        11 if rng.chance(100) => {
            let count = limits::ACL_ENTRIES_MAX as i32 + rng.below(3) as i32 - 1;
            (1..=count).map(|bits| entry(bits << 5 | Perms::ALL, "ip", "127.0.0.1")).collect()
        }
        _ => vec![open],
    })
}
