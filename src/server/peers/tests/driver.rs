//! Two whole drivers on executors of their own: links between them, and epoch files written in order.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use ringkeeper_config::EnginePreference;
use ringkeeper_machines::replica::{EpochFile, Halt, Reload, ReloadOrder, StretchNews};
use ringkeeper_machines::shard::Shard;
use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::mail::{HostFacts, ToReplica};
use ringkeeper_wire::base::{PeerAddress, Zxid};

use super::*;
use crate::disk::effects::{DiskPort, DiskSettings};
use crate::disk::epochs;
use crate::disk::files::DataDirs;
use crate::executor::driver::{Driver, ReplicaSide, ShardMail};
use crate::executor::engine::Engine;
use crate::executor::machines::{MachineCalls, ReplicaMachine};
use crate::executor::placement::{self, Place};
use crate::executor::stop::Stop;
use crate::executor::wake::Wake;
use crate::start::host::Board;

/// A fake replica that passes a counter back and forth with its peer. Each side increments it and writes it to the
/// epoch files before sending it. Both stop at `FLIGHTS`.
struct Player {
    /// The port to connect to, on the side that starts.
    connect_to: Option<u16>,
    link: Option<LinkId>,
    buffer: Vec<u8>,
    written: Vec<(EpochFile, i64)>,
    ended: mpsc::Sender<Vec<(EpochFile, i64)>>,
}

const FLIGHTS: i64 = 40;

impl Player {
    fn play(&mut self, number: i64, out: &mut Effects) {
        out.peer.push(PeerEffect::WriteEpoch { file: EpochFile::Accepted, epoch: number });
        out.peer.push(PeerEffect::WriteEpoch { file: EpochFile::Current, epoch: number });
    }

    fn end(&mut self, out: &mut Effects) {
        let _ = self.ended.send(std::mem::take(&mut self.written));
        out.halt = Some(Halt("the game is over".to_owned()));
    }
}

impl ReplicaMachine for Player {
    fn on_mail(&mut self, _: ToReplica, _: Now, _: &mut Effects) {}
    fn on_turn_end(&mut self, _: Now, _: &mut Effects) {}
    fn on_disk(&mut self, news: DiskNews, _: Now, _: &mut Effects) {
        if let DiskNews::Failed(what) = news {
            panic!("{what}");
        }
    }
    fn on_host(&mut self, _: HostFacts) {}
    fn reload_order(&self, _: Reload) -> ReloadOrder {
        unreachable!("it asks for no reload")
    }
    fn on_stretch(&mut self, _: StretchNews, _: Now, _: &mut Effects) {}
    fn last_logged(&self) -> Zxid {
        Zxid::ZERO
    }
    fn last_durable(&self) -> Zxid {
        Zxid::ZERO
    }
    fn may_serve(&self) -> bool {
        true
    }
    fn leads(&self) -> bool {
        false
    }

    fn on_tick(&mut self, _: Now, out: &mut Effects) {
        if let Some(port) = self.connect_to.take() {
            // By name, so that the answer of another thread must wake the executor.
            let to = vec![PeerAddress { host: "localhost".to_owned(), port }];
            out.peer.push(PeerEffect::Dial { link: LinkId(2), to, timeout_ms: 120_000 });
        }
    }

    fn on_peer(&mut self, news: PeerNews<'_>, _: Now, out: &mut Effects) {
        match news {
            PeerNews::Accepted { link, .. } => self.link = Some(link),
            PeerNews::Connected { link } => {
                self.link = Some(link);
                self.play(1, out);
            }
            PeerNews::Bytes { bytes, .. } => {
                self.buffer.extend(bytes);
                if self.buffer.len() >= 8 {
                    let number = i64::from_be_bytes(self.buffer.drain(..8).collect::<Vec<_>>().try_into().unwrap());
                    match number {
                        FLIGHTS.. => self.end(out),
                        _ => self.play(number + 1, out),
                    }
                }
            }
            PeerNews::EpochWritten { file, epoch } => {
                self.written.push((file, epoch));
                if file == EpochFile::Current {
                    let link = self.link.unwrap();
                    out.peer.push(PeerEffect::Send { link, bytes: Bytes::copy_from_slice(&epoch.to_be_bytes()) });
                    if epoch >= FLIGHTS {
                        out.peer.push(PeerEffect::Close { link });
                        self.end(out);
                    }
                }
            }
            PeerNews::Drained { .. } | PeerNews::OracleSays { .. } | PeerNews::ListsWritten => {}
            PeerNews::Closed { .. } => self.end(out),
        }
    }
}

/// Its port, its directory, the epochs it saw written, its thread.
type Running = (u16, tempfile::TempDir, mpsc::Receiver<Vec<(EpochFile, i64)>>, std::thread::JoinHandle<()>);

/// Starts a driver; returns its election port, and what its machine wrote when the game is over.
fn start(connect_to: Option<u16>) -> Running {
    let folder = tempfile::tempdir().unwrap();
    let listener = PeerListen { port: PeerPort::Election, host: Some("127.0.0.1".to_owned()), number: 0 };
    let listeners = bind_all(&[listener], 1, || false).unwrap();
    let port = listeners[0].1.local_addr().unwrap().port();
    let (ended, receiver) = mpsc::channel();
    let wake = Wake::new().unwrap();
    let resolver = resolve::start(wake.clone(), resolve::system).unwrap();
    let callers = Allowed { hosts: vec!["localhost".to_owned()], networks: Some(Vec::new()) };
    let stop = Stop::new(vec![wake.clone()], 0).unwrap();
    let dirs = DataDirs::new(folder.path(), folder.path());
    let settings = DiskSettings {
        journal_cpus: None,
        dirs: dirs.clone(),
        force_sync: true,
        slow_write: Duration::from_secs(60),
        open_segment: Default::default(),
        read_throttle: Default::default(),
        packs: false,
    };
    let mut bulk = crate::disk::bulk::BulkTasks::default();
    let disk = DiskPort::start(settings, &mut bulk, &wake).unwrap();
    bulk.start(false).unwrap();
    let epochs = epochs::start(folder.path().to_owned(), wake.clone()).unwrap();
    let place = Place { cpu: None, replica: true, shard: None, may_spin: false };
    let main = move |_| {
        let replica = ReplicaSide {
            calls: MachineCalls::new(&wake),
            machine: Player { connect_to, link: None, buffer: Vec::new(), written: Vec::new(), ended },
            from_shards: Vec::new(),
            to_shards: ShardMail::new(Vec::new()),
            disk,
            host: Arc::new(Board::default()),
            peers: Some(Peers::new(listeners, resolver, Allowlist::new(callers), None, epochs, None, KeepAlive::Off)),
            journal_reader: None,
            audit_log: None,
            writer_log: None,
        };
        let driver = Driver::<Shard, Player>::new(
            None,
            Some(replica),
            wake,
            stop,
            0,
            Engine::open(EnginePreference::Auto).unwrap().0,
        )
        .unwrap();
        driver.run(Effects::default(), crate::executor::meter::Meter::new(&place));
    };
    (port, folder, receiver, placement::start(&place, main).unwrap())
}

#[test]
fn two_drivers_talk_and_write_their_epochs_in_order() {
    let (port, folder_b, receiver_b, thread_b) = start(None);
    let (_, folder_a, receiver_a, thread_a) = start(Some(port));
    for (receiver, folder, first) in [(receiver_a, folder_a, 1), (receiver_b, folder_b, 2)] {
        let written = receiver.recv_timeout(Duration::from_secs(120)).expect("the game ends");
        let expected: Vec<(EpochFile, i64)> = (first..=FLIGHTS)
            .step_by(2)
            .flat_map(|epoch| [(EpochFile::Accepted, epoch), (EpochFile::Current, epoch)])
            .collect();
        assert_eq!(written, expected);
        let last = expected.last().unwrap().1;
        let on_disk = epochs::read(folder.path()).unwrap();
        assert_eq!((on_disk.accepted, on_disk.current, on_disk.current_tmp), (Some(last), Some(last), None));
    }
    thread_a.join().unwrap();
    thread_b.join().unwrap();
}
