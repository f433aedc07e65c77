//! Black box: members whose ids have the same lowest byte give each client a session of its own.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use zookeeper_client as zk;

use crate::support::{OPEN, Server, TIMEOUT, free_port, scratch};

const CLIENTS_EACH: usize = 20;

/// An observer that calls itself so has no id.
const NO_ID: i64 = i64::MAX;

fn line(id: i64, role: &str) -> String {
    format!("server.{id}=127.0.0.1:{}:{}:{role}\n", free_port(), free_port())
}

/// Only an observer itself has its line.
fn ensemble(name: &str, voters: &[i64], observers: &[i64], extra: &str) -> Vec<(i64, Server)> {
    let lines: String = voters.iter().map(|id| line(*id, "participant")).collect();
    let launch = |(at, id): (usize, &i64)| {
        let name = format!("{name}-{at}");
        let own = if at < voters.len() { String::new() } else { line(*id, "observer") + "peerType=observer\n" };
        let data = scratch(&format!("{name}-data"));
        std::fs::write(data.join("myid"), id.to_string()).unwrap();
        let settings = format!("tickTime=8000\ninitLimit=10\nsyncLimit=5\npreAllocSize=8192\n{lines}{own}{extra}");
        (*id, Server::launch_on(&data, &name, &settings))
    };
    voters.iter().chain(observers).enumerate().map(launch).collect()
}

async fn client(server: &Server) -> zk::Client {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match server.connector().with_fail_eagerly().connect(&server.address()).await {
            Ok(client) => return client,
            Err(error) => assert!(Instant::now() < deadline, "{error}: {}", server.log()),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn every_client_has_its_own(members: Vec<(i64, Server)>) {
    let ephemeral = &zk::CreateMode::Ephemeral.with_acls(zk::Acls::anyone_all());
    join_all(members.iter().map(|(_, server)| client(server))).await;
    let (mut given, mut kept) = (BTreeSet::new(), Vec::new());
    for _ in 0..CLIENTS_EACH {
        let clients = join_all(members.iter().map(|(_, server)| client(server))).await;
        for (client, (id, _)) in clients.into_iter().zip(&members) {
            let session = client.session_id().0;
            assert!(given.insert(session) && (session >> 56) as u8 == *id as u8, "server {id} gave {session:#x}");
            client.create(&format!("/p{session:x}"), b"", OPEN).await.unwrap();
            let (stat, _) = client.create(&format!("/e{session:x}"), b"", ephemeral).await.unwrap();
            assert_eq!(stat.ephemeral_owner, session);
            kept.push(client);
        }
    }
    for (_, mut server) in members {
        assert!(!server.log().contains("RK3206"), "{}", server.log());
        server.kill();
        std::fs::remove_dir_all(&server.data).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_with_one_byte() {
    every_client_has_its_own(ensemble("ids-voters", &[-512, -256, 0, 256, 1 << 40], &[], "")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn local_sessions_and_observers_without_an_id() {
    let local = "localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true";
    every_client_has_its_own(ensemble("ids-local", &[255, 511, 767], &[NO_ID, NO_ID, 1023], local)).await;
}
