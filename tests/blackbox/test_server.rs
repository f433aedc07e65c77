//! `TestServer`, as users' tests have it. One test, because it counts the threads of the process.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use ringkeeper::testing::TestServer;
use zookeeper_client as zk;

async fn lives_through_a_restart_and_an_expiry(server: &mut TestServer) {
    let client = zk::Client::connector()
        .with_session_timeout(Duration::from_secs(60))
        .connect(&server.connect_string())
        .await
        .unwrap();
    client.create("/worker", b"", &zk::CreateMode::Ephemeral.with_acls(zk::Acls::anyone_all())).await.unwrap();
    server.stop().unwrap();
    assert!(std::net::TcpStream::connect(server.connect_string()).is_err());
    server.restart().unwrap();
    while let Err(error) = client.get_data("/worker").await {
        assert!(!client.state().is_terminated() && error != zk::Error::NoNode, "{error}");
    }
    let mut states = client.state_watcher();
    server.expire_session(client.session_id().0).unwrap();
    let other = zk::Client::connect(&server.connect_string()).await.unwrap();
    assert_eq!(other.check_stat("/worker").await, Ok(None));
    while states.changed().await != zk::SessionState::Expired {}
    assert_eq!(server.expire_session(client.session_id().0).unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn twenty_servers_run_side_by_side_and_leave_nothing_behind() {
    let counts = || ["task", "fd"].map(|it| std::fs::read_dir(format!("/proc/self/{it}")).unwrap().count());
    let before = counts();
    for engine in ["auto", "epoll"] {
        let servers =
            Vec::from_iter((0..20).map(|_| TestServer::with_settings(&[("ringkeeper.engine", engine)]).unwrap()));
        std::thread::scope(|scope| {
            for mut server in servers {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                scope.spawn(move || runtime.block_on(lives_through_a_restart_and_an_expiry(&mut server)));
            }
        });
    }
    for (key, value) in
        [("tickTime", "soon"), ("dataDir", "/"), ("server.1", "a:1:2"), ("ticktime", "5"), ("ringkeeper.shards", "4")]
    {
        assert!(TestServer::with_settings(&[(key, value)]).unwrap_err().to_string().contains(key));
    }
    // Libraries keep a few for the process.
    let began = Instant::now();
    while counts().into_iter().zip(before).any(|(now, before)| now > before + 10) {
        assert!(began.elapsed() < Duration::from_secs(30), "{:?} after {before:?}", counts());
        std::thread::sleep(Duration::from_millis(10));
    }
}
