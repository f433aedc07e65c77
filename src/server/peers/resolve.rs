//! Resolves members' host names on helper threads. The system's resolver blocks, for many seconds if a name server is
//! down.
//!
//! Nothing is cached here, because a member that moves keeps its name but not its address. Each name gets its own
//! thread, so one slow name does not delay the others. Concurrent requests for a name share one lookup.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::{io, thread};

use ringkeeper_wire::base::{LinkId, PeerAddress};

use crate::executor::helper::Helper;
use crate::executor::queues::News;
use crate::executor::wake::Wake;
use crate::housekeeping::Housekeeping;

/// The reason for a lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LookupFor {
    /// A member is dialled.
    Dial(LinkId),
    /// An unknown address calls, and may be a member's.
    Incoming,
}

/// The result of one lookup.
#[derive(Debug)]
pub(crate) struct Answer {
    pub asker: LookupFor,
    pub asked: PeerAddress,
    /// The addresses (IPv4 first), or why there are none.
    pub found: Result<Vec<SocketAddr>, String>,
}

/// A blocking function that resolves a name. It is [`system`] except in tests.
pub(crate) type Lookup = fn(&str) -> io::Result<Vec<IpAddr>>;

/// The threads that look names up.
pub(crate) type Resolver = Helper<(LookupFor, PeerAddress), Answer>;

struct Lookups {
    answers: Arc<News<Answer>>,
    /// The requests that wait for each running lookup, by name.
    in_flight: Mutex<BTreeMap<String, Vec<(LookupFor, PeerAddress)>>>,
    lookup: Lookup,
}

/// The limit of concurrent lookups. Members are few, and the names that a hostile peer sends must not cost a thread
/// each.
const LOOKUPS_MAX: usize = 64;

/// The most addresses that are used for one name.
const ADDRESSES_MAX: usize = 8;

/// Starts the task that gives each lookup its thread. An executor cannot, because the threads would inherit its CPU.
pub(crate) fn start(asker: Arc<Wake>, lookup: Lookup, housekeeping: &Housekeeping) -> Resolver {
    let (resolver, mut questions, answers) = Helper::new(asker);
    let lookups = Arc::new(Lookups { answers, in_flight: Mutex::default(), lookup });
    housekeeping.spawn(|_| async move {
        while let Some((asker, asked)) = questions.recv().await {
            lookups.begin(asker, asked);
        }
    });
    resolver
}

impl Lookups {
    fn begin(self: &Arc<Self>, asker: LookupFor, asked: PeerAddress) {
        let host = asked.host.clone();
        {
            let mut in_flight = self.in_flight.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(askers) = in_flight.get_mut(&host) {
                return askers.push((asker, asked));
            }
            if in_flight.len() >= LOOKUPS_MAX {
                drop(in_flight);
                return self.answer(asker, asked, Err("too many names are being looked up".to_owned()));
            }
            in_flight.insert(host.clone(), vec![(asker, asked)]);
        }
        let lookups = self.clone();
        let name = host.clone();
        let begun = thread::Builder::new().name("peer-name".to_owned()).spawn(move || {
            let found = (lookups.lookup)(&name).map_err(|error| error.to_string());
            lookups.end(&name, found);
        });
        if let Err(error) = begun {
            self.end(&host, Err(format!("cannot start a thread for the lookup: {error}")));
        }
    }

    fn end(&self, host: &str, found: Result<Vec<IpAddr>, String>) {
        let askers = self.in_flight.lock().unwrap_or_else(PoisonError::into_inner).remove(host);
        for (asker, asked) in askers.unwrap_or_default() {
            let port = asked.port;
            let found = found.clone().map(|ips| ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect());
            self.answer(asker, asked, found);
        }
    }

    fn answer(&self, asker: LookupFor, asked: PeerAddress, found: Result<Vec<SocketAddr>, String>) {
        self.answers.send([Answer { asker, asked, found }]);
    }
}

/// Asks the system. IPv4 comes first, as in ZooKeeper, whose members may listen on nothing else.
///
/// Errors: the name is unknown, or has no address.
pub(crate) fn system(host: &str) -> io::Result<Vec<IpAddr>> {
    let mut found: Vec<IpAddr> = (host, 0).to_socket_addrs()?.map(|address| address.ip()).collect();
    found.sort_by_key(IpAddr::is_ipv6); // Stable: within a family the system's order stays.
    found.dedup();
    found.truncate(ADDRESSES_MAX);
    if found.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "it has no address"));
    }
    Ok(found)
}
