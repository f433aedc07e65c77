//! Black box: the real binary, a free port, a directory of its own, and the independent client `zookeeper-client`.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use zookeeper_client as zk;

use crate::support::{self, OPEN, Server, TIMEOUT, figure, free_port, scratch};

#[tokio::test]
async fn znodes_are_created_read_changed_and_deleted() {
    let server = Server::start("crud", "");
    let client = server.client().await;
    let (stat, _) = client.create("/a", b"one", OPEN).await.unwrap();
    assert_eq!(client.get_data("/a").await.unwrap(), (b"one".to_vec(), stat));
    let stat = client.set_data("/a", b"two", Some(0)).await.unwrap();
    assert_eq!(stat.version, 1);
    assert_eq!(client.set_data("/a", b"no", Some(0)).await.unwrap_err(), zk::Error::BadVersion);
    client.create("/a/b", b"", OPEN).await.unwrap();
    assert_eq!(client.delete("/a", None).await.unwrap_err(), zk::Error::NotEmpty);
    assert_eq!(client.count_descendants_number("/a").await.unwrap(), 1);
    client.delete("/a/b", None).await.unwrap();
    client.delete("/a", Some(1)).await.unwrap();
    assert_eq!(client.check_stat("/a").await.unwrap(), None);
    assert_eq!(client.create("/no/parent", b"", OPEN).await.unwrap_err(), zk::Error::NoNode);
    client.sync("/").await.unwrap();
}

#[tokio::test]
async fn sequential_and_ephemeral_znodes_keep_their_promises() {
    let server = Server::start("sequential", "");
    let client = server.client().await;
    client.create("/q", b"", OPEN).await.unwrap();
    let sequential = zk::CreateMode::EphemeralSequential.with_acls(zk::Acls::anyone_all());
    let (_, first) = client.create("/q/n-", b"", &sequential).await.unwrap();
    let (_, second) = client.create("/q/n-", b"", &sequential).await.unwrap();
    assert!(first.into_i64() < second.into_i64());
    assert_eq!(client.list_ephemerals("/q").await.unwrap().len(), 2);
    let other = server.client().await;
    let (_, watcher) = other.list_and_watch_children("/q").await.unwrap();
    drop(client);
    assert_eq!(watcher.changed().await.event_type, zk::EventType::NodeChildrenChanged);
    assert!(other.list_children("/q").await.unwrap().is_empty(), "a closed session leaves nothing behind");
}

#[tokio::test]
async fn persistent_and_recursive_watches_see_every_change_in_order() {
    let server = Server::start("watches", "");
    let (client, writer) = (server.client().await, server.client().await);
    let mut tree = client.watch("/", zk::AddWatchMode::PersistentRecursive).await.unwrap();
    let mut node = client.watch("/w", zk::AddWatchMode::Persistent).await.unwrap();
    writer.create("/w", b"", OPEN).await.unwrap();
    writer.create("/w/x", b"", OPEN).await.unwrap();
    writer.set_data("/w/x", b"1", None).await.unwrap();
    writer.delete("/w/x", None).await.unwrap();
    let mut seen = Vec::new();
    for _ in 0..4 {
        let event = tree.changed().await;
        seen.push((event.event_type, event.path));
    }
    use zk::EventType::*;
    let path = |text: &str| text.to_owned();
    assert_eq!(
        seen,
        [
            (NodeCreated, path("/w")),
            (NodeCreated, path("/w/x")),
            (NodeDataChanged, path("/w/x")),
            (NodeDeleted, path("/w/x")),
        ]
    );
    for kind in [NodeCreated, NodeChildrenChanged, NodeChildrenChanged] {
        assert_eq!(node.changed().await.event_type, kind);
    }
    drop(node);
    drop(tree);
}

#[tokio::test]
async fn a_multi_happens_whole_or_not_at_all() {
    let server = Server::start("multi", "");
    let client = server.client().await;
    let mut writer = client.new_multi_writer();
    writer.add_create("/m", b"0", OPEN).unwrap();
    writer.add_set_data("/m", b"1", Some(0)).unwrap();
    writer.add_create("/m/c", b"", OPEN).unwrap();
    assert_eq!(writer.commit().await.unwrap().len(), 3);
    writer.add_delete("/m/c", None).unwrap();
    writer.add_check_version("/m", 7).unwrap();
    writer.add_set_data("/m", b"2", None).unwrap();
    assert_eq!(
        writer.commit().await.unwrap_err(),
        zk::MultiWriteError::OperationFailed { index: 1, source: zk::Error::BadVersion }
    );
    assert_eq!(client.get_data("/m").await.unwrap().0, b"1");
    let mut reader = client.new_multi_reader();
    reader.add_get_data("/m").unwrap();
    reader.add_get_children("/m").unwrap();
    assert_eq!(reader.commit().await.unwrap().len(), 2);
}

#[tokio::test]
async fn containers_and_ttl_nodes_are_reaped_when_unused() {
    let server =
        Server::start("reaper", "znode.container.checkIntervalMs=200\nznode.container.maxNeverUsedIntervalMs=100000\n");
    let client = server.client().await;
    let container = zk::CreateMode::Container.with_acls(zk::Acls::anyone_all());
    client.create("/c", b"", &container).await.unwrap();
    client.create("/c/x", b"", OPEN).await.unwrap();
    let ttl = zk::CreateMode::Persistent.with_acls(zk::Acls::anyone_all()).with_ttl(Duration::from_millis(150));
    // Watched first: it may be gone before a later request arrives.
    let mut life = client.watch("/t", zk::AddWatchMode::Persistent).await.unwrap();
    client.create("/t", b"", &ttl).await.unwrap();
    assert_eq!(life.changed().await.event_type, zk::EventType::NodeCreated);
    assert_eq!(life.changed().await.event_type, zk::EventType::NodeDeleted);
    let (_, gone) = client.check_and_watch_stat("/c").await.unwrap();
    client.delete("/c/x", None).await.unwrap();
    assert_eq!(gone.changed().await.event_type, zk::EventType::NodeDeleted);
}

#[tokio::test]
async fn acls_keep_others_out() {
    let server = Server::start("acl", "");
    let owner = server.connector().with_auth("digest", b"bob:secret").connect(&server.address()).await.unwrap();
    owner.create("/mine", b"x", &zk::CreateMode::Persistent.with_acls(zk::Acls::creator_all())).await.unwrap();
    let other = server.client().await;
    assert_eq!(other.get_data("/mine").await.unwrap_err(), zk::Error::NoAuth);
    assert_eq!(other.set_data("/mine", b"y", None).await.unwrap_err(), zk::Error::NoAuth);
    assert!(owner.list_auth_users().await.unwrap().contains(&zk::AuthUser::new("digest", "bob")));
    other.auth("digest", b"bob:secret").await.unwrap();
    assert_eq!(other.get_data("/mine").await.unwrap().0, b"x");
}

#[tokio::test]
async fn a_session_survives_a_restart_of_the_server() {
    let mut server = Server::start("restart", "");
    let client = server.client().await;
    client.create("/kept", b"v", OPEN).await.unwrap();
    client.create("/alive", b"", &zk::CreateMode::Ephemeral.with_acls(zk::Acls::anyone_all())).await.unwrap();
    server.kill();
    server.start_again();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match client.get_data("/kept").await {
            Ok((data, _)) => break assert_eq!(data, b"v"),
            Err(error) => assert!(Instant::now() < deadline, "{error}; server log: {}", server.log()),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(client.state(), zk::SessionState::SyncConnected);
    assert!(client.check_stat("/alive").await.unwrap().is_some(), "the ephemeral of a live session stays");
}

#[tokio::test]
async fn an_interrupt_stops_the_server_cleanly() {
    let mut server = Server::start("interrupt", "");
    let client = server.client().await;
    client.create("/x", b"", OPEN).await.unwrap();
    server.signal(Signal::INT);
    let status = server.wait_for_end(figure(Duration::from_secs(5), TIMEOUT));
    assert!(status.success(), "{status}: {}", server.log());
}

#[test]
fn a_second_server_on_the_same_data_is_refused() {
    let server = Server::start("lock", "");
    let second = server.directory.join("second.cfg");
    let settings = format!("clientPort={}\ndataDir={}\n", free_port(), server.data.display());
    std::fs::write(&second, settings).unwrap();
    let output = support::binary().arg("serve").arg(&second).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(3), "a data directory that cannot be used: {text}");
    let holder = format!(
        "another server (pid {}) is running on the data directory {}",
        server.child.id(),
        server.data.display()
    );
    assert!(text.contains(&holder), "{text}");
}

#[tokio::test]
async fn a_server_without_its_journal_does_not_go_back_to_its_snapshot() {
    let mut server = Server::start("journal-gone", "");
    server.client().await.create("/acknowledged", b"", OPEN).await.unwrap();
    // Only the progress file shows that there was a journal, and no write waits for that file (invariant 35).
    support::until("the progress file", || server.data.join("ringkeeper/has-journal").exists());
    server.kill();
    let elsewhere = server.directory.join("log-disk");
    let settings = format!("dataLogDir={}", elsewhere.display());
    let mut refused = Server::launch_on(&server.data, "journal-elsewhere", &settings);
    assert_eq!(refused.wait_for_end(TIMEOUT).code(), Some(3), "{}", refused.log());
    assert!(refused.log().contains(&format!("move the files {}", server.data.display())), "{}", refused.log());
    std::fs::create_dir_all(elsewhere.join("ringkeeper")).unwrap();
    for file in std::fs::read_dir(server.data.join("ringkeeper")).unwrap().map(Result::unwrap) {
        if file.file_name().to_string_lossy().starts_with("journal.") {
            std::fs::rename(file.path(), elsewhere.join("ringkeeper").join(file.file_name())).unwrap();
        }
    }
    let mut export = support::binary();
    let export =
        export.args(["export", "--data-dir"]).args([&server.data, &server.directory.join("apache")]).output().unwrap();
    assert!(String::from_utf8_lossy(&export.stderr).contains("the journal is missing"), "{export:?}");
    let moved = Server::start_on(&server.data, "journal-moved", &settings);
    assert!(moved.client().await.check_stat("/acknowledged").await.unwrap().is_some());
}

#[test]
fn a_missing_data_directory_is_not_created_where_that_is_forbidden() {
    let directory = scratch("autocreate");
    let (settings, data) = (directory.join("zoo.cfg"), directory.join("unmounted"));
    let text = format!("clientPort={}\ndataDir={}\ndatadir.autocreate=false\n", free_port(), data.display());
    std::fs::write(&settings, text).unwrap();
    let output = support::binary().arg("serve").arg(&settings).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(3), "{text}");
    assert!(text.contains("unmounted does not exist") && !data.exists(), "{text}");
    std::fs::remove_dir_all(&directory).unwrap();
}

#[tokio::test]
async fn what_nobody_can_write_down_is_refused_or_counted() {
    let log = "audit.enable=true\nringkeeper.auditFile=/dev/full\n4lw.commands.whitelist=*\n";
    let strict = Server::start("audit-strict", &format!("{log}ringkeeper.auditWhenFull=refuse\n"));
    let client = strict.client().await;
    // The first line, which says that the server has started, may still be on its way.
    let deadline = Instant::now() + TIMEOUT;
    while client
        .create("/a-", b"", &zk::CreateMode::PersistentSequential.with_acls(zk::Acls::anyone_all()))
        .await
        .is_ok()
    {
        assert!(Instant::now() < deadline, "writes go on: {}", strict.log());
    }
    assert!(client.check_stat("/").await.unwrap().is_some(), "reads go on");
    while !strict.log().contains("so clients' writes are refused") {
        assert!(Instant::now() < deadline, "{}", strict.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let lenient = Server::start("audit-lenient", log);
    lenient.client().await.create("/a", b"", OPEN).await.unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while !lenient.log().contains("so lines are lost") {
        assert!(Instant::now() < deadline, "{}", lenient.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn the_load_generator_measures_watchers_of_a_value_that_exceeds_its_read_buffer() {
    let server = Server::start("bench-watchers", "");
    let line = format!("bench --server {} -c 2 --measure watchers --rounds 2 --value-bytes 50000", server.address());
    let done = crate::support::binary().args(line.split(' ')).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn check_config_says_what_it_has_read() {
    let report = |file: &[&std::path::Path]| {
        let output = support::binary().arg("check-config").args(file).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    assert!(report(&[]).contains("# no zoo.cfg was read"));
    let folder = scratch("check-config-reads");
    let zoo_cfg = folder.join("zoo.cfg");
    std::fs::write(&zoo_cfg, format!("dataDir={}\nclientPort=2181\n", folder.display())).unwrap();
    assert!(report(&[&zoo_cfg]).contains(&format!("# read {}\n", zoo_cfg.display())));
}
