//! Starts and controls a *party* of the benchmark: one standalone server, or an ensemble of three servers of the same
//! kind.

use std::fmt;
use std::time::{Duration, Instant};

use crate::generator;
use crate::options::{Kind, Options};
use crate::server::{self, Manner, Server};

/// Servers of an ensemble.
const MEMBERS: usize = 3;
/// The index of the leader among dummies, which hold no election.
const DUMMY_LEADER: usize = 0;
/// How long an ensemble may take to elect a leader.
const ELECTION_PATIENCE: Duration = Duration::from_secs(60);
/// How long to wait after an ensemble's start, so that its servers can finish their startup work.
const REST: Duration = Duration::from_secs(1);

/// The servers of one kind that take part; killed when dropped.
pub(crate) struct Party {
    pub kind: Kind,
    pub servers: Vec<Server>,
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

impl Party {
    /// Starts servers on empty data directories, three in an ensemble, and waits until all serve.
    pub(crate) fn start(options: &Options, kind: Kind, manner: &Manner) -> Result<Party, String> {
        let mut party = Party { kind, servers: Vec::new() };
        if !options.ensemble {
            let port = server::free_ports(1)?[0];
            party.servers.push(Server::prepare(options, kind, manner, port, None)?);
        } else {
            let ports = server::free_ports(3 * MEMBERS)?;
            let mut lines = String::from("initLimit=60\nsyncLimit=10\n");
            for (number, ports) in ports.chunks(3).enumerate() {
                lines += &format!("server.{}=127.0.0.1:{}:{}\n", number + 1, ports[1], ports[2]);
            }
            for (number, ports) in ports.chunks(3).enumerate() {
                let member = Some((number + 1, lines.as_str()));
                party.servers.push(Server::prepare(options, kind, manner, ports[0], member)?);
            }
            if kind.is_dummy() {
                for (place, server) in party.servers.iter_mut().enumerate() {
                    server.set_dummy_role(place == DUMMY_LEADER, ports[1]);
                }
            }
        }
        for server in &mut party.servers {
            server.spawn()?;
        }
        party.wait_until_it_serves()?;
        Ok(party)
    }

    /// Starts and warms up a party of each kind. Standalone servers are returned paused.
    pub(crate) fn start_warm(options: &Options, kinds: &[Kind], manner: &Manner) -> Result<Vec<Party>, String> {
        let mut parties = Vec::new();
        for kind in kinds {
            let party = Party::start(options, *kind, manner)?;
            eprintln!("versus: warming up {kind}");
            generator::warm_up(options, &party)?;
            party.rest()?;
            parties.push(party);
        }
        Ok(parties)
    }

    fn is_ensemble(&self) -> bool {
        self.servers.len() > 1
    }

    /// Waits until every server serves and, in an ensemble, one of them leads.
    fn wait_until_it_serves(&mut self) -> Result<(), String> {
        for server in &mut self.servers {
            server.wait_until_it_serves()?;
        }
        if self.is_ensemble() {
            self.leader()?;
            std::thread::sleep(REST);
        }
        Ok(())
    }

    /// Waits for a leader, and returns its index in `servers`.
    fn leader(&self) -> Result<usize, String> {
        if self.kind.is_dummy() {
            return Ok(DUMMY_LEADER);
        }
        let start = Instant::now();
        loop {
            if let Some(place) = self.servers.iter().position(Server::leads) {
                return Ok(place);
            }
            if start.elapsed() > ELECTION_PATIENCE {
                return Err(format!("no {} leads", self.kind));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// The addresses of all servers, with the leader first. A load with one connection uses the first address.
    pub(crate) fn addresses(&self) -> Result<String, String> {
        let mut addresses: Vec<String> = self.servers.iter().map(Server::address).collect();
        if self.is_ensemble() {
            let leader = addresses.remove(self.leader()?);
            addresses.insert(0, leader);
        }
        Ok(addresses.join(","))
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Server::pid).collect()
    }

    /// Resumes a standalone server, runs `measure`, and pauses the server again. Ensembles are never paused, because
    /// resuming would cause an election. An idle ensemble uses almost no CPU time.
    pub(crate) fn alone<T>(&mut self, measure: impl FnOnce(&mut Party) -> Result<T, String>) -> Result<T, String> {
        if self.is_ensemble() {
            return measure(self);
        }
        self.servers[0].resume()?;
        let result = measure(self);
        self.servers[0].pause()?;
        result
    }

    /// Pauses a standalone server until its next measurement. Does nothing for an ensemble.
    pub(crate) fn rest(&self) -> Result<(), String> {
        if self.is_ensemble() { Ok(()) } else { self.servers[0].pause() }
    }
}
