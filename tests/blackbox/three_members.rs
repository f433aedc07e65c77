//! A real ensemble on loopback, used by the crate `zookeeper-client`.

use futures_util::future::join_all;
use tokio::time::timeout;
use zookeeper_client as zk;

use crate::support::{self, OPEN, Server, TIMEOUT, until};

static EPHEMERAL: &zk::CreateOptions<'static> = &zk::CreateMode::Ephemeral.with_acls(zk::Acls::anyone_all());

/// Waits until all these members serve, and puts the leader first.
fn settle(members: &mut [Server]) {
    until("one member leads, and the others follow", || {
        members.sort_by_cached_key(|it| !it.word("srvr").contains("Mode: leader"));
        members[0].word("srvr").contains("Mode: leader")
            && members[1..].iter().all(|it| it.word("srvr").contains("Mode: follower"))
    });
}

fn settled(name: &str) -> [Server; 3] {
    let mut members = Server::ensemble(name);
    settle(&mut members);
    members
}

async fn latest(member: &Server, path: &str) -> (Vec<u8>, zk::Stat) {
    let client = member.client().await;
    client.sync(path).await.unwrap();
    client.get_data(path).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_through_all_members_have_one_order_and_outlive_a_crash_of_all() {
    let mut members = settled("order");
    let clients = join_all(members.iter().map(Server::client)).await;
    clients[0].create("/n", b"", OPEN).await.unwrap();
    let write = async |client: &zk::Client| {
        let stats = join_all((0..100).map(|_| client.set_data("/n", b"value", None))).await;
        Vec::from_iter(stats.into_iter().map(|stat| stat.unwrap().version))
    };
    let versions = join_all(clients.iter().map(write)).await;
    assert!(versions.iter().all(|own| own.is_sorted()), "{versions:?}");
    let mut all = versions.concat();
    all.sort_unstable();
    assert_eq!(all, Vec::from_iter(1..=300));

    let before = latest(&members[0], "/n").await;
    members.iter_mut().for_each(Server::kill);
    members.iter_mut().for_each(Server::start_again);
    settle(&mut members);
    for member in &members {
        assert_eq!(latest(member, "/n").await, before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ephemerals_and_watches_outlive_the_leader_which_then_catches_up() {
    let mut members = settled("fail-over");
    let (owner, watcher) = (members[1].client().await, members[2].client().await);
    owner.create("/lock", b"", EPHEMERAL).await.unwrap();
    watcher.sync("/").await.unwrap();
    let (_, _, watch) = watcher.get_and_watch_data("/lock").await.unwrap();

    members[0].kill();
    settle(&mut members[1..]);
    let written = members[1].client().await.set_data("/lock", b"new epoch", Some(0)).await.unwrap();
    assert!(written.mzxid >> 32 > written.czxid >> 32);
    assert_eq!(written.ephemeral_owner, owner.session_id().0);
    assert_eq!(timeout(TIMEOUT, watch.changed()).await.unwrap().event_type, zk::EventType::NodeDataChanged);

    members[0].start_again();
    settle(&mut members);
    for member in &members {
        assert_eq!(latest(member, "/lock").await, (b"new epoch".to_vec(), written));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_moves_to_another_member_and_its_end_is_seen_on_the_third() {
    let mut members = settled("move");
    let first = members[1].connector().with_detached().connect(&members[1].address()).await.unwrap();
    let (created, _) = first.create("/mine", b"", EPHEMERAL).await.unwrap();
    members[1].kill();
    let moved = members[2].connector().with_session(first.into_session()).connect(&members[2].address()).await.unwrap();
    assert_eq!(moved.check_stat("/mine").await.unwrap(), Some(created));
    assert_eq!(moved.set_data("/mine", b"moved", Some(0)).await.unwrap().ephemeral_owner, moved.session_id().0);

    let witness = members[0].client().await;
    let (_, _, watch) = witness.get_and_watch_data("/mine").await.unwrap();
    drop(moved);
    assert_eq!(timeout(TIMEOUT, watch.changed()).await.unwrap().event_type, zk::EventType::NodeDeleted);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_knows_a_client_that_has_just_come_to_another_member() {
    let members = settled("owner");
    let shell = |command: &str, path: &str| {
        let admin = format!("127.0.0.1:{}", members[0].admin_port);
        let words = ["shell", "--server", &members[0].address(), "--admin", &admin, command, path];
        let output = support::binary().args(words).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    for (number, member) in members.iter().enumerate() {
        let (client, path) = (member.client().await, format!("/{number}"));
        client.create(&path, b"", EPHEMERAL).await.unwrap();
        let _watch = client.get_and_watch_data("/").await.unwrap();
        let (owner, watchers) = (shell("owner", &path), shell("watchers", "/"));
        assert!(owner.contains("127.0.0.1"), "{owner}");
        assert!(watchers.contains(&format!("{:#x}", client.session_id().0)), "{watchers}");
    }
}
