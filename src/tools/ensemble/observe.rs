//! Gathers the facts for `status` and `tune`: finds the members, and queries them all in parallel.
//!
//! The search starts from the addresses given in `--server` (the seeds). The member list comes from a session, which
//! needs a quorum, or else from an admin port. If both fail, only the given addresses are queried.

use std::collections::{BTreeMap, BTreeSet};
use std::net::ToSocketAddrs;
use std::sync::Mutex;

use ringkeeper_client::{Answer, Error, Options, at_once};
use ringkeeper_remote::console::Health;
use ringkeeper_remote::http::{self, Otherwise, Sender};
use ringkeeper_remote::roll::{Roll, certificate_problems, client_address};
use ringkeeper_remote::stopping::Obstacles;
use ringkeeper_wire::base::{PeerAddress, ServerId};
use ringkeeper_zab::{Member, View};

use super::ask::{self, Srvr, in_parallel};
use super::roll::{PORT_UNKNOWN, client_ports, forwarded_ports, has_exact_port};
use super::{AdminAddress, Ensemble, Identity, replace_wildcard_host};
use crate::operate::comma_separated;

#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// `None`: the list of members is not known, or there is none.
    pub roll: Option<Roll>,
    /// The member list dates from a server's start, so it may miss a later reconfig.
    pub is_list_from_startup: bool,
    /// One entry per member. If the member list is unknown, one entry per given address. An entry has no id if it is
    /// unclear which member is at its address.
    pub servers: Vec<Server>,
    /// Given addresses that could not be matched with a member.
    pub unmatched_addresses: Vec<Server>,
    /// This command could open a session with a member, which proves that there is a quorum.
    pub has_session: bool,
    /// Unreachable members whose Kubernetes DNS name does not resolve.
    pub unresolved_pods: Vec<ServerId>,
    /// The errors of servers that report that they are serving, but granted no session.
    pub refusals: Vec<Error>,
    /// The list of members is not known, and a session was not allowed to read it.
    pub is_list_refused: bool,
}

#[derive(Debug)]
pub(crate) struct Server {
    pub id: Option<ServerId>,
    pub address: Option<PeerAddress>,
    /// The server was not queried, because its client port is unknown.
    pub is_port_unknown: bool,
    pub srvr: Srvr,
    pub admin: Result<Admin, String>,
}

/// An admin port that is known to be this server's.
#[derive(Clone, Debug)]
pub(crate) struct Admin {
    pub address: AdminAddress,
    pub identity: Identity,
    /// The console's health page.
    pub health: Result<Health, String>,
}

impl Admin {
    fn ask(options: &Options, address: &AdminAddress, identity: &Identity) -> Admin {
        // To build its health page, the server asks the other members and waits for hung ones. So allow twice the time.
        let long_timeout = Options { connect_timeout: options.connect_timeout * 2, ..options.clone() };
        // A port that reports no id and no client port has not shown whose it is.
        let is_known = identity.id.is_some() || identity.client_port.is_some();
        let sender = if is_known { Sender::User(Otherwise::Warn) } else { Sender::Anonymous };
        let health = ask::get(sender, &long_timeout, address, "/api/health");
        let health = health.and_then(|it| http::parse(&address.to_string(), it)).map_err(|error| error.to_string());
        Admin { address: address.clone(), identity: identity.clone(), health }
    }
}

/// An address of the command line.
struct SeedServer {
    address: PeerAddress,
    srvr: Srvr,
    /// The low byte of the server's id, taken from a new session. `None` if the server is not serving.
    session: Option<Result<u8, Error>>,
    list: Option<View>,
    is_list_refused: bool,
}

impl SeedServer {
    fn ask(options: &Options, address: &PeerAddress) -> SeedServer {
        let srvr = Srvr::ask(options, address);
        let answer = srvr.is_serving().then(|| ask::session(options, address));
        let is_list_refused = matches!(&answer, Some(Ok(it)) if it.is_list_refused);
        let (session, list) = match answer {
            None => (None, None),
            Some(Ok(it)) if is_list_refused => (Some(Ok(it.server)), list_from_conf(options, address)),
            Some(Ok(it)) => (Some(Ok(it.server)), it.list),
            Some(Err(error)) => (Some(Err(error)), list_from_conf(options, address)),
        };
        SeedServer {
            address: address.clone(),
            srvr,
            session,
            is_list_refused,
            list: list.map(|list| replace_wildcard_host(list, &address.host)),
        }
    }

    fn id(&self) -> Option<u8> {
        self.session.clone()?.ok()
    }

    /// Whether this server may belong to the ensemble with this member list.
    fn may_belong_to(&self, list: &View) -> bool {
        let has_same_ids = self.list.as_ref().is_none_or(|own| own.members.keys().eq(list.members.keys()));
        has_same_ids && self.srvr.field("Mode") != Some("standalone")
    }
}

/// Reads the member list from the four-letter word `conf`, which needs no session.
fn list_from_conf(options: &Options, address: &PeerAddress) -> Option<View> {
    View::parse(ask::word(options, address, "conf").ok()?.split_once("membership: \n")?.1).ok()
}

/// The first round of answers, from the given addresses and the admin ports on their hosts.
struct Discovery<'a> {
    options: &'a Options,
    /// The operator's --admin.
    explicit_admins: &'a [AdminAddress],
    seeds: Vec<SeedServer>,
    admins: BTreeMap<AdminAddress, Result<Identity, String>>,
}

pub(crate) fn observe(ensemble: &Ensemble) -> Observed {
    let (options, explicit_admins) = (&ensemble.options, &ensemble.named[..]);
    let mut discovery = Discovery { options, explicit_admins, seeds: Vec::new(), admins: BTreeMap::new() };
    let (mut addresses, mut seen) = (options.servers.clone(), BTreeSet::new());
    addresses.retain(|it| seen.insert(it.clone()));
    let admins = addresses.iter().map(|it| discovery.admin_on(&it.host)).chain(explicit_admins.iter().cloned());
    // The guess is repeated each time, because a server may have started since.
    let guessed = if ensemble.is_guess() { ensemble.guess_ports() } else { Vec::new() };
    let admins = Vec::from_iter(BTreeSet::from_iter(admins.chain(guessed)));
    (discovery.seeds, discovery.admins) = in_parallel(
        || at_once(&addresses, |it| SeedServer::ask(options, it)),
        || at_once(&admins, |it| (it.clone(), Identity::ask(options, it).map_err(|error| error.to_string()))),
    );
    // An HTTP server that receives `srvr` waits for the rest of the request, so it looks like a hung client port.
    for seed in &mut discovery.seeds {
        if seed.srvr.text.is_empty()
            && discovery.admins.iter().any(|(it, reported)| it.at == seed.address && reported.is_ok())
        {
            seed.srvr = Srvr::silent("this is an admin port; name the client port".to_owned());
        }
    }
    let sessions = || discovery.seeds.iter().filter_map(|it| it.session.as_ref());
    let refusals = sessions().filter_map(|it| it.clone().err()).collect();
    match discovery.list() {
        Some((list, is_current)) => {
            let has_session = discovery.seeds.iter().any(|it| it.id().is_some() && it.may_belong_to(&list));
            Observed { is_list_from_startup: !is_current, has_session, refusals, ..discovery.query_members(list) }
        }
        None => {
            let (has_session, servers) =
                (sessions().any(Result::is_ok), at_once(&discovery.seeds, |it| discovery.describe_without_list(it)));
            let is_list_refused = discovery.seeds.iter().any(|it| it.is_list_refused);
            Observed { servers, has_session, refusals, is_list_refused, ..Observed::default() }
        }
    }
}

impl Discovery<'_> {
    /// Guesses the admin address on `host`: with the port from `--admin`, or else the default port.
    fn admin_on(&self, host: &str) -> AdminAddress {
        let named = self.explicit_admins.iter().find(|it| it.at.host == host).or(self.explicit_admins.first());
        named.map_or_else(|| AdminAddress::with_default_port(host), |it| it.with_host(host))
    }

    fn identities(&self) -> impl Iterator<Item = (&AdminAddress, &Identity)> {
        self.admins.iter().filter_map(|(admin, identity)| Some((admin, identity.as_ref().ok()?)))
    }

    /// The admin port of the server at a given address.
    fn admin_of(&self, seed: &SeedServer) -> Option<(&AdminAddress, &Identity)> {
        self.identities().find(|(admin, identity)| {
            let client = identity.client_port.map(|port| PeerAddress { host: admin.at.host.clone(), port });
            client.is_some_and(|client| ask::is_same(self.options, &client, &seed.address))
        })
    }

    /// The best list of members, and whether it is current.
    fn list(&self) -> Option<(View, bool)> {
        if let Some(list) = self.seeds.iter().find_map(|it| it.list.clone()) {
            return Some((list, true));
        }
        if self.seeds.iter().any(|it| it.srvr.field("Mode") == Some("standalone")) {
            return None;
        }
        let lists = self.identities().filter(|(admin, identity)| self.is_of_this_ensemble(admin, identity));
        let lists = lists.filter_map(|(_, it)| Some((it.list.clone()?, it.is_list_current)));
        lists.max_by_key(|(list, is_current)| (*is_current, list.version))
    }

    /// Whether an admin port belongs to the ensemble that the user means. A guessed port may belong to another ensemble
    /// on the same host. The port is accepted in any of these cases:
    /// - It is in `--admin`.
    /// - Its server is at a given address.
    /// - Its member list contains a given address.
    fn is_of_this_ensemble(&self, admin: &AdminAddress, identity: &Identity) -> bool {
        let members = Vec::from_iter(identity.list.iter().flat_map(|list| list.members.values()));
        let ports = client_ports(&members, self.options, &BTreeMap::new());
        let is_known = |seed: &SeedServer| {
            self.admin_of(seed).is_some_and(|(found, _)| found == admin)
                || ports.values().any(|port| ask::is_same(self.options, port, &seed.address))
        };
        self.explicit_admins.contains(admin) || self.seeds.iter().any(is_known)
    }

    /// Describes a given address when the member list is unknown.
    fn describe_without_list(&self, seed: &SeedServer) -> Server {
        // One address in `--admin` and one in `--server` are assumed to be the same server, if it is standalone.
        let explicit_admins = self
            .identities()
            .find(|(admin, _)| self.explicit_admins == std::slice::from_ref(*admin) && self.seeds.len() == 1);
        let found = self.admin_of(seed).or(explicit_admins.filter(|(_, identity)| identity.list.is_none()));
        let admin = found.map(|(address, identity)| Admin::ask(self.options, address, identity)).ok_or_else(|| {
            let tried = self.explicit_admins.first().cloned().unwrap_or_else(|| self.admin_on(&seed.address.host));
            self.admins[&tried].clone().err().unwrap_or_else(|| wrong_server_error(&tried))
        });
        let id = found.and_then(|(_, identity)| identity.id);
        Server { id, address: Some(seed.address.clone()), is_port_unknown: false, srvr: seed.srvr.clone(), admin }
    }

    /// Finds a member's admin port: among those already identified, else as another member reports it, else by guessing.
    fn admin_of_member(&self, member: &Member, list: &View) -> Result<Admin, String> {
        if let Some((address, identity)) = self.identities().find(|(_, identity)| identity.is_member(member)) {
            return Ok(Admin::ask(self.options, address, identity));
        }
        let mut address = self.admin_on(&member.addresses[0].host);
        let mut members =
            self.identities().filter(|(_, identity)| list.members.values().any(|it| identity.is_member(it)));
        if let Some(reported) = members.find_map(|(_, identity)| identity.admin_ports.get(&member.id)) {
            address.at = reported.clone();
        }
        let identity = self
            .admins
            .get(&address)
            .cloned()
            .unwrap_or_else(|| Identity::ask(self.options, &address).map_err(|error| error.to_string()))?;
        let is_only_one_there = list.members.values().filter(|it| it.addresses[0].host == address.at.host).count() == 1;
        // A server without a leader may report no id. Accept it if no other member is on that host.
        let belongs_to_member = identity.is_member(member) || is_only_one_there && identity.may_be_member(member);
        if belongs_to_member {
            Ok(Admin::ask(self.options, &address, &identity))
        } else {
            Err(wrong_server_error(&address))
        }
    }

    /// Queries every member in `list`. Guesses the client ports first, and queries again if better ports turn up.
    fn query_members(&self, list: View) -> Observed {
        let members = Vec::from_iter(list.members.values());
        // A session id reveals only the low byte of its server's id.
        let id_of = |seed: &SeedServer| seed.id().or_else(|| Some(self.admin_of(seed)?.1.id?.0 as u8));
        let in_ensemble = self.seeds.iter().filter(|it| it.may_belong_to(&list));
        let id_low_bytes = in_ensemble.filter_map(|it| Some((it.address.clone(), id_of(it)?))).collect();
        let mut ports = client_ports(&members, self.options, &id_low_bytes);
        let answers = Mutex::new(self.seeds.iter().map(|it| (it.address.clone(), it.srvr.clone())).collect());
        let (admins, mut roll): (Vec<_>, _) = in_parallel(
            || at_once(&members, |it| self.admin_of_member(it, &list)),
            || self.roll(&list, &ports, &answers),
        );
        let guessed = ports.clone();
        // If a member's `server.N` line lacks the needed client port, use the port that its admin port reports.
        for (member, admin) in members.iter().zip(&admins).filter(|(it, _)| !has_exact_port(it, self.options)) {
            let is_given = ports.get(&member.id).is_some_and(|it| id_low_bytes.contains_key(it));
            if let Some(port) = admin.as_ref().ok().and_then(|it| it.identity.client_port).filter(|_| !is_given) {
                ports.insert(member.id, client_address(member, port, self.options.tls.is_some()));
            }
        }
        // Given local ports may be tunnels, as from `kubectl port-forward`, to members that are otherwise unreachable.
        ports.extend(forwarded_ports(&roll, &id_low_bytes));
        if ports != guessed {
            roll = self.roll(&list, &ports, &answers);
        }
        let answers = answers.into_inner().expect("no holder panics");
        let server = |(member, admin): (&&Member, _)| {
            let address = ports.get(&member.id).cloned();
            let srvr = address.as_ref().map_or_else(|| Srvr::silent(PORT_UNKNOWN.into()), |it| answers[it].clone());
            Server { id: Some(member.id), is_port_unknown: address.is_none(), address, srvr, admin }
        };
        let mut servers: Vec<Server> = members.iter().zip(admins).map(server).collect();
        let is_listed = |seed: &&SeedServer| {
            let has_listed_id =
                id_low_bytes.get(&seed.address).is_some_and(|id| members.iter().any(|it| it.id.0 as u8 == *id));
            seed.may_belong_to(&list)
                && (has_listed_id || ports.values().any(|it| ask::is_same(self.options, it, &seed.address)))
        };
        let mut unmatched_addresses = self.seeds.iter().filter(|it| !is_listed(it)).map(unmatched_server).collect();
        // Some given addresses match no member so far. Try to pair them with members whose port was only guessed.
        for (_, server) in members.iter().zip(&mut servers).filter(|(it, _)| !has_exact_port(it, self.options)) {
            if self.seeds.iter().all(|it| Some(&it.address) != server.address.as_ref()) {
                match_by_host(server, &mut unmatched_addresses);
            }
        }
        match_the_rest(&mut servers, &mut unmatched_addresses);
        roll.answers.extend(servers.iter().filter_map(|it| Some((it.id?, it.srvr.answer.clone()))));
        let unresolved_pods = servers.iter().filter(|it| is_unresolved_pod(it)).filter_map(|it| it.id).collect();
        Observed { roll: Some(roll), servers, unmatched_addresses, unresolved_pods, ..Observed::default() }
    }

    /// Sends `srvr` to each member. Skips the ports that have already failed to answer.
    fn roll(
        &self,
        list: &View,
        ports: &BTreeMap<ServerId, PeerAddress>,
        answers: &Mutex<BTreeMap<PeerAddress, Srvr>>,
    ) -> Roll {
        let answers = || answers.lock().expect("no holder panics");
        Roll::call(list.clone(), &Vec::from_iter(list.members.keys().copied()), |id| {
            let Some(address) = ports.get(&id) else { return Answer::Silent(PORT_UNKNOWN.into()) };
            let silent = answers().get(address).filter(|it| it.text.is_empty()).cloned();
            let srvr = silent.unwrap_or_else(|| Srvr::ask(self.options, address));
            answers().insert(address.clone(), srvr.clone());
            srvr.answer
        })
    }
}

fn is_unresolved_pod(server: &Server) -> bool {
    let is_unresolved = |at: &PeerAddress| (&*at.host, at.port).to_socket_addrs().is_err();
    server.srvr.text.is_empty() && server.is_pod() && server.address.as_ref().is_some_and(is_unresolved)
}

fn wrong_server_error(admin: &AdminAddress) -> String {
    format!("{admin} is the admin port of another server")
}

fn unmatched_server(seed: &SeedServer) -> Server {
    let admin = Err("it is not known to be a member".to_owned());
    Server { id: None, address: Some(seed.address.clone()), is_port_unknown: false, srvr: seed.srvr.clone(), admin }
}

/// Corrects a guessed client port that does not answer. If exactly one unmatched address is on the member's host, it is
/// taken to be that member's. This applies only to an address whose server is not serving, and so could not reveal its
/// id through a session.
fn match_by_host(server: &mut Server, unmatched_addresses: &mut Vec<Server>) {
    let host = |it: &Server| it.address.clone().map(|address| address.host);
    if let [at] =
        Vec::from_iter((0..unmatched_addresses.len()).filter(|at| host(&unmatched_addresses[*at]) == host(server)))[..]
        && server.srvr.text.is_empty()
        && !unmatched_addresses[at].srvr.is_serving()
    {
        let found = unmatched_addresses.remove(at);
        (server.address, server.srvr) = (found.address, found.srvr);
    }
}

/// Pairs the unmatched addresses with the members whose address is unknown, if their numbers are equal.
///
/// This is done only if none of those addresses is serving, so a wrong pairing cannot change the quorum count.
/// - One address and one member: they are paired.
/// - All addresses are silent, or all look for a leader: each member gets that state, but no address.
/// - The answers differ: the addresses are shown without ids. A guess could send the operator to the wrong server.
pub(crate) fn match_the_rest(servers: &mut [Server], unmatched_addresses: &mut Vec<Server>) {
    let unknown = Vec::from_iter(servers.iter_mut().filter(|it| it.is_port_unknown));
    if unknown.len() != unmatched_addresses.len() || unmatched_addresses.iter().any(|it| it.srvr.is_serving()) {
        return;
    }
    let (address, srvr) = match &unmatched_addresses[..] {
        [only] => (only.address.clone(), only.srvr.clone()),
        all if all.iter().all(|it| it.srvr.text.is_empty()) => {
            let addresses = comma_separated(all.iter().filter_map(|it| it.address.as_ref()));
            (None, Srvr::silent(format!("none of {addresses} answers")))
        }
        all if all.iter().all(|it| it.srvr.answer == Answer::NotServing) => (None, all[0].srvr.clone()),
        _ => {
            for (server, unmatched_server) in unknown.into_iter().zip(unmatched_addresses.drain(..)) {
                *server = Server { admin: Err("its id is not known".to_owned()), ..unmatched_server };
            }
            return;
        }
    };
    for server in unknown {
        (server.address, server.srvr, server.is_port_unknown) = (address.clone(), srvr.clone(), false);
    }
    unmatched_addresses.clear();
}

impl Observed {
    pub(crate) fn obstacles(&self, roll: &Roll) -> Obstacles {
        let answers = self.servers.iter().filter_map(|it| Some((it.id?, &*it.srvr.text)));
        let certificate_problem = self.certificate_problems().pop_first().map(str::to_owned);
        Obstacles { certificate_problem, ..Obstacles::of(roll, answers) }
    }

    /// Reads both ports, because a member without a leader reports certificate problems only on its admin port.
    pub(crate) fn certificate_problems(&self) -> BTreeSet<&str> {
        let at_admin_ports = self.servers.iter().filter_map(Server::identity).flat_map(|it| &it.certificate_problems);
        let at_client_ports = self.servers.iter().flat_map(|it| certificate_problems(&it.srvr.text));
        at_client_ports.chain(at_admin_ports.map(String::as_str)).collect()
    }
}

impl Server {
    /// The web console uses the same names for these states.
    pub(crate) fn state(&self) -> &str {
        match self.srvr.field("Mode") {
            Some(mode) => mode,
            None if self.is_port_unknown => "unknown",
            None if self.srvr.text.is_empty() => "silent",
            None => "looking",
        }
    }

    pub(crate) fn is_pod(&self) -> bool {
        self.address.as_ref().is_some_and(|at| at.host.contains(".svc."))
    }

    pub(crate) fn name(&self) -> String {
        match (self.id, &self.address) {
            (Some(id), _) => id.to_string(),
            (None, address) => comma_separated(address),
        }
    }

    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.admin.as_ref().ok().map(|admin| &admin.identity)
    }

    pub(crate) fn jute_maxbuffer(&self) -> Option<u64> {
        self.identity()?.jute_maxbuffer
    }

    pub(crate) fn version(&self) -> Option<&str> {
        self.srvr.field("Zookeeper version").or_else(|| self.identity()?.version.as_deref())
    }
}
