//! Tests of history queries in rare situations: damaged files, clock jumps, limits and ACL changes.
//!
//! The simulator checks ordinary answers against its model, but seldom reaches or verifies these cases.

mod accidents;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;

use ringkeeper_state::journal::written::Written;
use ringkeeper_state::mail::Changes as TreeChanges;
use ringkeeper_state::snapshot::{self, SnapshotHead, SnapshotWriter};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{Tree, TreeRules, acl};
use ringkeeper_wire::base::{Acl, Id, OPEN_ACL, Perms, SessionId, Xid};
use ringkeeper_wire::codec::txn::{self, CreateKind, Txn, TxnHeader};

use super::*;
use crate::answers::Changes;
use crate::moment::Moment;

/// A standalone server with small segments. Its clock goes a second ahead with each transaction.
struct Server {
    written: Written,
    snapshots: BTreeMap<String, Vec<u8>>,
    history: RefCell<BTreeMap<String, Vec<u8>>>,
    segment_reads: Cell<usize>,
    tree: Tree,
    zxid: i64,
    time: i64,
    bounds: Bounds,
}

impl Files for Server {
    fn names(&self, folder: Folder) -> io::Result<Vec<String>> {
        Ok(match folder {
            Folder::Snapshots => self.snapshots.keys().cloned().collect(),
            Folder::Journal => self.written.files.keys().map(|id| id.file_name()).collect(),
            Folder::EarlierSnapshots | Folder::EarlierJournal => Vec::new(),
            Folder::History => self.history.borrow().keys().cloned().collect(),
        })
    }

    fn open(&self, folder: Folder, name: &str) -> io::Result<Box<dyn Stored + '_>> {
        self.segment_reads.set(self.segment_reads.get() + usize::from(folder == Folder::Journal));
        let bytes = match folder {
            Folder::Snapshots => self.snapshots.get(name).cloned(),
            Folder::Journal => SegmentId::from_file_name(name).and_then(|id| self.written.files.get(&id).cloned()),
            Folder::EarlierSnapshots | Folder::EarlierJournal => None,
            Folder::History => self.history.borrow().get(name).cloned(),
        };
        Ok(Box::new(bytes.ok_or(io::ErrorKind::NotFound)?))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> bool {
        self.history.borrow_mut().insert(name.to_owned(), bytes.to_vec());
        true
    }

    fn remove(&self, _: Folder, name: &str) {
        self.history.borrow_mut().remove(name);
    }
}

/// The test server also plays an unauthenticated client.
impl Asker for Server {
    fn may(&self, list: &[Acl], permission: i32) -> bool {
        acl::permits(list, &[], permission, &AuthRules::default())
    }

    fn present(&self, paths: &[&str]) -> Result<Vec<Present>, Error> {
        Ok(paths.iter().map(|path| Present::of(&self.tree, path)).collect())
    }
}

fn closed() -> Vec<Acl> {
    vec![Acl { perms: Perms::ALL, id: Id::new("digest", "ann:hash") }]
}

fn subtree(path: &str) -> Query {
    Query { path: path.into(), is_subtree: true, session: None, since: None, until: None, before: None, limit: 1000 }
}

impl Server {
    fn new() -> Server {
        let mut written = Written::behind(Zxid::ZERO, 16 << 10);
        written.flush();
        let (snapshots, history, segment_reads) = Default::default();
        let tree = Tree::new(TreeRules::default());
        Server { written, snapshots, history, segment_reads, tree, zxid: 0, time: 0, bounds: Bounds::NONE }
    }

    /// `/a` has the value of each zxid from 1 to 30. There are snapshots of 10 and 20.
    fn counting() -> Server {
        let mut server = Server::new();
        server.create("/a", &OPEN_ACL);
        while server.zxid < 30 {
            if server.set("/a") % 10 == 0 && server.zxid < 30 {
                server.snapshot();
            }
        }
        server
    }

    fn write(&mut self, txn: Txn<'_>) -> i64 {
        self.write_as(SessionId(7), 1000, txn)
    }

    fn write_as(&mut self, session: SessionId, after_ms: i64, txn: Txn<'_>) -> i64 {
        (self.zxid, self.time) = (self.zxid + 1, self.time + after_ms);
        let header = TxnHeader { session, cxid: Xid(1), zxid: Zxid(self.zxid), time: WallMs(self.time) };
        self.tree.apply(&header, &txn, &mut TreeChanges::new()).unwrap();
        let digest = Some(txn::TxnDigest { version: txn::DIGEST_VERSION, tree: self.tree.digest() });
        self.written.journal.append(header.zxid, |out| txn::encode(out, &header, &txn, digest));
        self.written.flush();
        self.zxid
    }

    fn create(&mut self, path: &str, acl: &[Acl]) -> i64 {
        let (kind, data) =
            (CreateKind::Plain { two: false, ephemeral: path.ends_with('e') }, vec![self.zxid as u8 + 1]);
        self.write(Txn::Create {
            kind,
            path: path.into(),
            data: Some(data.into()),
            acl: acl.into(),
            parent_cversion: -1,
        })
    }

    fn set(&mut self, path: &str) -> i64 {
        self.write(Txn::SetData { path: path.into(), data: Some(vec![self.zxid as u8 + 1].into()), version: 1 })
    }

    fn set_acl(&mut self, path: &str, acl: &[Acl]) -> i64 {
        let version = self.tree.get(path).unwrap().stat().aversion + 1;
        self.write(Txn::SetAcl { path: path.into(), acl: acl.into(), version })
    }

    fn delete(&mut self, path: &str) -> i64 {
        self.write(Txn::Delete { path: path.into(), container: false })
    }

    fn snapshot(&mut self) {
        let (zxid, wall, digest) = (Zxid(self.zxid), WallMs(self.time), self.tree.digest());
        let head =
            SnapshotHead { zxid, wall, digest, max_session: SessionId(0), floor: SegmentId(0), journal: 7, epoch: 0 };
        let mut writer = SnapshotWriter::begin(&head, [].into_iter(), self.tree.acls());
        self.tree.snapshot_begin();
        self.tree.snapshot_next(usize::MAX, &mut |node| writer.node(node));
        self.snapshots.insert(snapshot::file_name(zxid), writer.finish());
    }

    fn source(&self) -> Source<'_> {
        let reach = Reach { journal: 7, floor: SegmentId(0), through: Zxid(self.zxid) };
        Source { block_bytes: 1, ..Source::new(self, reach, &self.bounds, WallMs(self.time)) }
    }

    /// The zxid that has written the value of `/a`.
    fn value(&self, at: Moment) -> Result<i64, Error> {
        Ok(self.source().past("/a", at, Some(0), None)?.znodes[0].value.as_ref().unwrap()[0].into())
    }

    fn zxids(&self, query: &Query, asker: Option<&dyn Asker>) -> (Vec<i64>, String) {
        let Changes { changes, known, .. } = self.source().changes(query, asker).unwrap();
        (
            changes.iter().rev().map(|change| change.zxid.0).collect(),
            Vec::from_iter(known.caveats.into_iter().map(|it| it.text)).join(" "),
        )
    }

    /// The segment with this transaction, and the offset of its batch.
    fn batch_of(&mut self, zxid: i64) -> (&mut Vec<u8>, usize) {
        let find = |file: &[u8]| file.chunks(4096).position(|block| block[100..108] == zxid.to_be_bytes());
        self.written.files.values_mut().find_map(|file| find(file).map(|at| (file, at * 4096))).unwrap()
    }
}

fn at(path: &str) -> AccidentQuery {
    AccidentQuery { path: path.into(), ..AccidentQuery::default() }
}

fn zxid(zxid: i64) -> Moment {
    Moment::Zxid(Zxid(zxid))
}

fn time(ms: i64) -> Moment {
    Moment::Time(WallMs(ms))
}

#[test]
fn damage_in_the_middle_hides_its_span_until_the_next_snapshot() {
    for has_indexes in [false, true] {
        let mut server = Server::counting();
        if has_indexes {
            assert_eq!(server.zxids(&subtree("/"), None), ((1..=30).collect(), String::new()));
        }
        let (file, at) = server.batch_of(13);
        file[at + 110] ^= 1;
        let (listed, caveats) = server.zxids(&subtree("/"), None);
        assert_eq!(listed, Vec::from_iter((1..=12).chain(14..=30)));
        assert!(caveats.contains("after zxid 0xc up to") && caveats.contains("journal.00"), "{caveats}");
        for at in 1..=30 {
            let due = if (13..20).contains(&at) { Err(()) } else { Ok(at) };
            let damaged = |error| assert!(matches!(error, Error::Damaged(Gap { after: Zxid(12), .. })), "{error}");
            assert_eq!(server.value(zxid(at)).map_err(damaged), due);
            assert!(
                server.value(time(at * 1000)).is_err_and(|_| at == 12)
                    || server.value(time(at * 1000)).map_err(damaged) == due
            );
        }
    }
}

#[test]
fn a_journal_that_ends_too_early_is_damaged_and_not_short() {
    let mut server = Server::counting();
    server.batch_of(30).0.fill(0);
    assert!(matches!(server.value(time(i64::MAX)), Err(Error::Damaged(Gap { through: Zxid(30), .. }))));
    assert!(server.zxids(&subtree("/a"), None).1.contains("up to 0x1e are not known"));
}

#[test]
fn a_damaged_snapshot_or_index_costs_only_time() {
    let mut server = Server::counting();
    let due = server.zxids(&subtree("/a"), None);
    let indexes = server.history.borrow().clone();
    let (name, whole) = indexes.iter().nth(3).unwrap();
    for at in 0..whole.len() {
        let mut changed = whole.clone();
        changed[at] ^= 4;
        for file in [&changed[..], &whole[..at]] {
            server.put(name, file);
            assert_eq!(server.zxids(&subtree("/a"), None), due, "byte {at}");
        }
    }
    server.snapshots.values_mut().for_each(|file| file[200] ^= 1);
    assert_eq!(server.value(zxid(25)), Ok(25));
    server.written.files.pop_first();
    assert!(matches!(server.value(zxid(25)), Err(Error::NoSnapshot(_))));
}

#[test]
fn an_index_spares_the_segments_of_other_paths() {
    let mut server = Server::counting();
    let deep = "/1/2/3/4/5/6/7/8/9/0";
    let created = Vec::from_iter((1..=10).map(|depth| server.create(&deep[..2 * depth], &OPEN_ACL)));
    (0..30).for_each(|_| _ = server.set("/a"));
    for depth in 1..=10 {
        assert_eq!(server.zxids(&subtree(&deep[..2 * depth]), None).0, created[depth - 1..]);
    }
    server.segment_reads.set(0);
    server.zxids(&Query { is_subtree: false, ..subtree(deep) }, None);
    // Each segment is opened once for its length. The id before the first segment is tried too.
    assert!(server.segment_reads.get() < server.written.files.len() + 10, "{}", server.segment_reads.get());
}

#[test]
fn a_time_that_occurred_twice_means_the_later_one_and_says_so() {
    let mut server = Server::counting();
    server.time = 24_000;
    (0..3).for_each(|_| _ = server.set("/a"));
    let caveats = |ms| server.source().past("/a", time(ms), None, None).unwrap().known.caveats;
    assert_eq!([24_500, 26_000].map(|ms| server.value(time(ms))), [Ok(24), Ok(32)]);
    assert!(caveats(24_500).is_empty() && caveats(26_000)[0].text.contains("before zxid 0x1c"));
    assert!(server.zxids(&subtree("/a"), None).1.contains("A clock went back between zxids 0x1e and 0x1f"));
}

#[test]
fn a_time_that_damage_may_hide_a_second_time_says_so() {
    let mut server = Server::counting();
    server.time = 4_000;
    (0..3).for_each(|_| _ = server.set("/a"));
    let (file, at) = server.batch_of(31);
    file[at + 110] ^= 1;
    let past = |at| server.source().past("/a", at, None, None).unwrap();
    assert_eq!((past(time(5_000)).zxid, past(zxid(5)).known.caveats.len()), (Zxid(5), 0));
    assert!(past(time(5_000)).known.caveats[0].text.ends_with("this time may have occurred again."));
}

#[test]
fn the_beginning_of_a_later_epoch_means_the_newest_state_and_says_so() {
    let server = Server::counting();
    let past = |at| server.source().past("/a", zxid(at), None, None).unwrap();
    assert_eq!((past(5 << 32).zxid, past(30).known.caveats.len()), (Zxid(30), 0));
    assert!(past(5 << 32).known.caveats[0].text.starts_with("Nothing after zxid 0x1e is known here"));
}

#[test]
fn nothing_beyond_the_bounds_is_shown_and_the_error_names_the_oldest_time() {
    let mut server = Server::counting();
    assert_eq!(server.value(zxid(31)), Err(Error::TooNew { newest: Zxid(30) }));
    server.bounds.age_ms = 15_500;
    let too_old = |asked| Error::TooOld { asked, from: (Zxid(14), WallMs(14_500)), why: Start::Age };
    assert!(too_old(time(12_884_901_930)).to_string().contains("milliseconds since 1970; as a zxid write 0x30000002a"));
    assert!(too_old(zxid(1)).to_string().contains("1970-01-01T00:00:14.500Z"));
    assert_eq!(
        [time(14_499), zxid(13)].map(|at| server.value(at)),
        [time(14_499), zxid(13)].map(|at| Err(too_old(at)))
    );
    assert_eq!([time(14_500), zxid(14)].map(|at| server.value(at)), [Ok(14), Ok(14)]);
    assert_eq!(server.zxids(&subtree("/"), None).0, Vec::from_iter(15..=30));
    server.bounds = Bounds { bytes: 4 * (16 << 10), ..Bounds::NONE };
    assert!(matches!(server.value(zxid(18)), Err(Error::TooOld { from: (Zxid(20), _), why: Start::Bytes, .. })));
    server.bounds = Bounds::NONE;
    server.written.files.pop_first();
    assert!(matches!(server.value(zxid(9)), Err(Error::TooOld { from: (Zxid(10), _), why: Start::Purged, .. })));
    server.bounds.age_ms = 0;
    assert_eq!(server.value(zxid(30)), Err(Error::Off));
}

#[test]
fn acls_of_then_and_of_now_both_judge() {
    let mut server = Server::new();
    let open =
        ["/t", "/t/open", "/t/shut", "/t/shut/below", "/t/lost", "/t/again"].map(|it| server.create(it, &OPEN_ACL));
    server.create("/t/was", &closed());
    server.snapshot();
    let then = server.set("/t/was");
    server.set_acl("/t/was", &OPEN_ACL);
    let since_opened = server.set("/t/was");
    for path in ["/t/shut", "/t/lost", "/t/again"] {
        server.set_acl(path, &closed());
    }
    for path in ["/t/shut/below", "/t/lost", "/t/again"] {
        server.delete(path);
    }
    let namesake = server.create("/t/again", &OPEN_ACL);
    let past = server.source().past("/t", zxid(then), None, Some(&server)).unwrap();
    assert_eq!(Vec::from_iter(past.znodes.iter().map(|it| &it.path)), ["/t", "/t/open"]);
    assert_eq!(past.hidden, ["/t/again", "/t/lost", "/t/shut", "/t/was"]);
    let below = server.source().past("/t/shut/below", zxid(then), None, Some(&server));
    assert_eq!(below, Err(Error::Hidden("/t/shut/below".into())));
    let (listed, caveats) = server.zxids(&subtree("/t"), Some(&server));
    assert_eq!(
        (listed, &*caveats),
        (vec![open[0], open[1], since_opened, namesake], "ACLs hide some changes from you.")
    );
}

#[test]
fn a_znode_that_is_gone_is_judged_by_its_own_last_acl() {
    let mut server = Server::new();
    let lives = [vec![closed()], vec![closed(), OPEN_ACL.to_vec()]].map(|lists| {
        let created = server.create("/a", &OPEN_ACL);
        lists.iter().for_each(|acl| _ = server.set_acl("/a", acl));
        server.delete("/a");
        created
    });
    let errors = lives.map(|then| server.source().past("/a", zxid(then), None, Some(&server)).err());
    assert_eq!(errors, [Some(Error::Hidden("/a".into())), None]);
}

#[test]
fn a_list_ends_at_a_moment_whose_state_is_damaged() {
    let mut server = Server::counting();
    let (file, at) = server.batch_of(23);
    file[at + 110] ^= 1;
    assert!(server.value(zxid(28)).is_err());
    for until in [zxid(28), time(28_000)] {
        assert_eq!(server.zxids(&Query { until: Some(until), ..subtree("/a") }, None).0.last(), Some(&28));
    }
}

#[test]
fn a_reader_who_is_no_admin_gets_no_hashes() {
    let mut server = Server::new();
    server.create("/a", &[closed(), vec![Acl { perms: Perms::READ, id: Id::new("world", "anyone") }]].concat());
    let id = |asker| server.source().past("/a", zxid(1), None, asker).unwrap().znodes[0].acl[0].id.id.clone();
    assert_eq!([id(Some(&server)), id(None)], ["ann:x", "ann:hash"]);
}

#[test]
fn a_forgotten_subtree_is_hidden_from_everybody() {
    let mut server = Server::new();
    let zxids = ["/t", "/t/key", "/t/key/a", "/t/keys"].map(|path| server.create(path, &OPEN_ACL));
    server.bounds.forgotten = vec!["/t/key".into()];
    assert_eq!(server.zxids(&subtree("/t"), None).0, [zxids[0], zxids[3]]);
    let past = server.source().past("/t", zxid(4), None, None).unwrap();
    assert_eq!((past.znodes.len(), past.hidden), (2, vec!["/t/key".to_owned()]));
    assert_eq!(server.source().past("/t/key/a", zxid(4), None, None), Err(Error::Forgotten("/t/key/a".into())));
    server.bounds.forgotten = vec!["/t/key/a".into()];
    assert_eq!(server.source().past("/t", zxid(1), None, Some(&server)).unwrap().hidden, ["/t/key/a"]);
    server.set_acl("/t/key", &closed());
    let past = server.source().past("/t", zxid(1), None, Some(&server)).unwrap();
    assert_eq!((past.hidden, past.known.caveats), (vec!["/t/key".to_owned()], vec![]));
}

#[test]
fn a_session_takes_its_ephemerals_along_although_it_lists_none() {
    let mut server = Server::new();
    ["/a", "/a/e"].iter().for_each(|path| _ = server.create(path, &OPEN_ACL));
    server.snapshot();
    server.write(Txn::CloseSession { ephemerals: None });
    let past = server.source().past("/a", zxid(3), Some(0), None).unwrap();
    assert_eq!(past.znodes[0].stat, server.tree.get("/a").unwrap().stat());
    // This one deletes nothing.
    server.write(Txn::CloseSession { ephemerals: None });
    assert!(server.zxids(&subtree("/a/e"), None).1.contains("at zxid 0x3 was logged without its ephemeral znodes"));
}

#[test]
fn an_answer_is_whole_or_refused_and_a_list_goes_on_where_its_time_ran_out() {
    let server = Server::counting();
    let small = Source { answer_bytes_max: 1000, ..server.source() };
    assert_eq!(small.past("/", zxid(30), None, None), Err(Error::TooLarge { bytes_max: 1000 }));
    assert!(small.past("/", zxid(30), Some(0), None).is_ok());
    let (mut query, mut listed, mut pages) = (subtree("/a"), Vec::new(), 0);
    loop {
        let steps = Cell::new(0);
        let is_over = || steps.replace(steps.get() + 1) > 30;
        let page = Source { is_over: &is_over, ..server.source() }.changes(&query, None).unwrap();
        listed.extend(page.changes.iter().map(|change| change.zxid.0));
        (query.before, pages) = (page.next, pages + 1);
        if !page.has_more {
            break;
        }
    }
    assert!(pages > 1 && listed.into_iter().eq((1..=30).rev()));
}

#[test]
fn a_purge_spares_a_few_snapshots_within_the_bounds() {
    let mut server = Server::new();
    server.create("/a", &OPEN_ACL);
    while server.set("/a") < 60 {
        server.snapshot();
    }
    let mut spared = |bounds| {
        server.bounds = bounds;
        Vec::from_iter(server.source().spared(3).unwrap().snapshots.iter().map(|zxid| zxid.0))
    };
    assert_eq!(spared(Bounds { age_ms: 40_000, ..Bounds::NONE }), [20, 30, 40, 50]);
    assert_eq!(spared(Bounds::NONE), [2]);
    let by_bytes = spared(Bounds { bytes: 8 * (16 << 10), ..Bounds::NONE });
    assert!(by_bytes[0] >= 60 - 8 * 3 && by_bytes[0] < 60 - 5 * 3 && by_bytes.len() <= 5, "{by_bytes:?}");
}

#[test]
fn a_deletion_is_the_accident_only_while_it_is_the_only_candidate() {
    let mut server = Server::new();
    let found = |server: &Server| {
        let found = server.source().last_accident(&at("/t"), Some(server)).unwrap();
        (
            found.accident.map(|it| (it.first.0, it.top, it.changes)),
            Vec::from_iter(found.choices.iter().map(|it| it.first.0)),
        )
    };
    ["/t", "/t/hot", "/t/a", "/t/a/1", "/t/a/2"].iter().for_each(|it| _ = server.create(it, &OPEN_ACL));
    assert_eq!(found(&server), (None, vec![]));
    let deleted = ["/t/a/1", "/t/a/2", "/t/a"].map(|path| server.delete(path));
    assert_eq!(found(&server), (Some((deleted[0], "/t/a".to_owned(), 3)), vec![]));
    let written = server.set("/t/hot");
    assert_eq!(found(&server), (None, vec![written, deleted[0]]));
    let (file, offset) = server.batch_of(deleted[0]);
    file[offset + 110] ^= 1;
    assert!(server.source().last_accident(&at("/t/a"), None).unwrap().accident.unwrap().follows_gap);
}
