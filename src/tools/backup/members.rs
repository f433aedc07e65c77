//! Finds the members of an ensemble through their admin ports, and chooses the member for a backup or a restore.
//!
//! The search starts at the ports from the command line. A ringkeeper member also reports the admin ports of the other
//! members. Apache ZooKeeper does not. Unlike other commands, a continuous backup outlives the ports that it has
//! started with, so the reported ports are kept.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fmt, io};

use ringkeeper_client::{Cause, Error, at_once, parse_address};
use ringkeeper_remote::answers::BackupSource;
use ringkeeper_remote::{ConnectArgs, http};
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_wire::base::{WallMs, Zxid};
use serde_json::Value;

use crate::ensemble::{AdminAddress, Ensemble, EnsembleArgs, Identity, check_without_session, route_or_commands};
use crate::error::{CommandError, Explain, Outcome};

/// How long a learner may take to reach the highest zxid that any member reported.
const LAG_MAX: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, clap::Args)]
pub(super) struct MemberArgs {
    /// How long to wait for a member that sends nothing during a save or restore
    #[arg(long, default_value = "5m", value_parser = ringkeeper_remote::time_flags::timeout, value_name = "TIME")]
    timeout: Duration,

    /// Whether --server comes from a flag, a variable or a profile. The parser of profiles sets it.
    #[arg(long, hide = true, default_value_t = false, action = clap::ArgAction::Set)]
    pub(super) server_is_named: bool,

    #[command(flatten)]
    ensemble: EnsembleArgs,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    Ringkeeper,
    /// Behind a proxy that forwards only the AdminServer's commands.
    RingkeeperWithoutBackupRoutes,
    Apache,
}

#[derive(Clone)]
pub(super) struct Member {
    /// `[http[s]://]HOST:PORT`.
    pub address: String,
    pub product: Product,
    pub facts: BackupSource,
    /// When `facts` arrived.
    answered_at: Instant,
    is_from_command_line: bool,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.facts.id {
            Some(id) => write!(f, "member {id} ({})", self.address),
            None => write!(f, "the server at {}", self.address),
        }
    }
}

impl Member {
    pub(super) fn is_serving(&self) -> bool {
        self.facts.role.as_deref().is_some_and(|role| role != "read-only")
    }

    pub(super) fn is_leader(&self) -> bool {
        matches!(self.facts.role.as_deref(), Some("leader" | "standalone"))
    }

    pub(super) fn ensemble(&self) -> Provenance {
        Provenance { identity: self.facts.ensemble.clone(), name: self.facts.name.clone() }
    }

    pub(super) fn zxid(&self) -> Zxid {
        Zxid(self.facts.zxid)
    }

    /// Now, by the member's clock.
    pub(super) fn time(&self) -> WallMs {
        WallMs(self.facts.time.saturating_add(self.answered_at.elapsed().as_millis() as i64))
    }

    /// False only if both ensemble ids are known, and differ.
    fn may_belong_to(&self, ensemble: Option<&String>) -> bool {
        self.facts.ensemble.as_ref().zip(ensemble).is_none_or(|(own, other)| own == other)
    }

    /// Converts an address that this member has reported into an address that works from here.
    fn resolve(&self, named: &str) -> Option<String> {
        Some(
            AdminAddress::parse(&self.address)
                .ok()?
                .resolve_reported(parse_address(named, http::ADMIN_PORT).ok()?)
                .to_string(),
        )
    }
}

/// The members that have answered, and why the others have not.
#[derive(Default)]
pub(super) struct MemberStates {
    pub members: Vec<Member>,
    errors: Vec<Fault>,
}

struct Fault {
    why: String,
    /// No admin port has answered at the address.
    is_unreachable: bool,
    is_about_credentials: bool,
}

impl Fault {
    fn of(error: &Error, why: String) -> Fault {
        Fault {
            why,
            is_unreachable: matches!(error, Error::Unreachable(_)),
            is_about_credentials: error.is_about_credentials(),
        }
    }
}

/// The error of a request that could not be sent.
pub(super) fn unsent(error: Error) -> CommandError {
    CommandError::from(error.to_string()).about_credentials(error.is_about_credentials())
}

/// The error of a request whose answer did not arrive. With TLS 1.3, a rejected certificate shows only here.
pub(super) fn unanswered(error: io::Error) -> CommandError {
    CommandError::from(error.to_string()).about_credentials(Cause::of(&error) == Cause::TlsRejected)
}

impl MemberStates {
    /// Builds the error "found no `wanted`", with the state of each member.
    pub(super) fn not_found_error(&self, wanted: &str) -> CommandError {
        let states = self.members.iter().map(|member| match &member.facts.role {
            Some(role) => format!("{member} is {role}"),
            None => format!("{member} is not in a quorum"),
        });
        let may_be_closed = self.members.is_empty() && self.errors.iter().any(|it| it.is_unreachable);
        let advice = if may_be_closed { format!(". {}", crate::OPEN_ADMIN_PORT) } else { String::new() };
        let reasons: Vec<String> = states.chain(self.errors.iter().map(|it| it.why.clone())).collect();
        CommandError::new("RK7013", format!("found no {wanted}: {}{advice}", reasons.join("; ")))
            .about_credentials(self.errors.iter().any(|it| it.is_about_credentials))
    }
}

pub(super) struct Members {
    pub ensemble: Ensemble,
    /// The value of `--timeout`.
    pub idle_timeout: Duration,
    /// The user set both `--admin` and `--server`, and it is not yet checked that they refer to the same ensemble.
    must_check_server: bool,
    connect: ConnectArgs,
    /// The admin ports that members have reported, by id. They are remembered in case the given ports go down.
    reported_ports: BTreeMap<i64, String>,
    /// The ensemble id of the member that sent `reported_ports`. A server at such a port must not belong to another
    /// ensemble.
    reported_in: Option<String>,
}

impl Members {
    pub(super) fn new(args: &MemberArgs) -> Outcome<Members> {
        let EnsembleArgs { admin, connect } = args.ensemble.clone();
        let ensemble = Ensemble::new(connect.options()?, admin.list.as_deref()).or_code("RK7013")?;
        let (idle_timeout, must_check_server) = (args.timeout, args.server_is_named && !ensemble.is_guess());
        Ok(Members {
            ensemble,
            idle_timeout,
            must_check_server,
            connect,
            reported_ports: BTreeMap::new(),
            reported_in: None,
        })
    }

    /// Reloads certificates and passwords. If a file cannot be read, the old credentials stay in use.
    pub(super) fn reread_files(&mut self) {
        if self.connect.is_rereadable()
            && let Ok(options) = self.connect.options()
        {
            self.ensemble.options = options;
        }
    }

    /// Checks that `member` belongs to the ensemble in `--server`, if the user set that. A backup itself needs no
    /// client port.
    pub(super) fn check_server(&mut self, member: &Member) -> Outcome {
        if self.must_check_server {
            check_without_session(&self.ensemble.options, &AdminAddress::parse(&member.address)?).or_code("RK7013")?;
        }
        self.must_check_server = false;
        Ok(())
    }

    /// Asks the given ports, and then those of the members that are still missing.
    ///
    /// Errors: the given ports belong to several ensembles.
    pub(super) fn query_members(&mut self) -> Outcome<MemberStates> {
        let mut states = MemberStates::default();
        let answers: Vec<_> = at_once(self.ensemble.ports(), |address| self.ask_given(address));
        answers.into_iter().for_each(|answer| states.add(answer));
        for member in &states.members {
            let is_other_ensemble = |other: &&Member| {
                !other.may_belong_to(member.facts.ensemble.as_ref())
                    || other.facts.role.as_deref() == Some("standalone") && other.address != member.address
            };
            if let Some(other) = states.members.iter().find(is_other_ensemble) {
                let why = format!("{member} and {other} do not belong to one ensemble");
                return Err(CommandError::new("RK7013", why).hint("correct --admin"));
            }
        }
        // The member with the highest zxid has the newest member list.
        if let Some(member) =
            states.members.iter().filter(|it| it.product == Product::Ringkeeper).max_by_key(|it| it.zxid())
        {
            let listed = member.facts.members.iter();
            self.reported_ports = listed.filter_map(|it| Some((it.id, member.resolve(&it.admin)?))).collect();
            self.reported_in.clone_from(&member.facts.ensemble);
        }
        let has_answered = |id: i64| states.members.iter().any(|member| member.facts.id == Some(id));
        // An address from `--admin` that has just failed is not asked a second time.
        let has_failed = |at: &String| {
            self.ensemble.named.iter().any(|it| it.to_string() == *at)
                && states.members.iter().all(|member| member.address != *at)
        };
        let missing: Vec<_> =
            self.reported_ports.iter().filter(|(id, at)| !has_answered(**id) && !has_failed(at)).collect();
        let answers: Vec<_> = at_once(&missing, |(id, address)| self.ask_reported(**id, address));
        answers.into_iter().for_each(|answer| states.add(answer));
        Ok(states)
    }

    /// Polls until some member satisfies `is_eligible`, for example after an election. Fails after `--connect-timeout`.
    fn poll_until(&mut self, wanted: &str, is_eligible: fn(&Member) -> bool) -> Outcome<MemberStates> {
        let began = Instant::now();
        loop {
            let states = self.query_members()?;
            if states.members.iter().any(is_eligible) {
                return Ok(states);
            }
            if states.members.is_empty() || began.elapsed() >= self.ensemble.options.connect_timeout {
                return Err(states.not_found_error(wanted));
            }
            std::thread::sleep(RETRY);
        }
    }

    /// Returns the leader or standalone server, and all members that answered.
    pub(super) fn leader(&mut self) -> Outcome<(Member, Vec<Member>)> {
        let members = self.poll_until("leader", Member::is_leader)?.members;
        // A deposed leader may not know it yet.
        let leader = members.iter().filter(|it| it.is_leader()).max_by_key(|it| it.zxid()).expect("one leads").clone();
        Ok((leader, members))
    }

    /// Returns the members from which a current snapshot can be downloaded, in the order to try them.
    ///
    /// Only serving members that satisfy `is_eligible` count. Each must reach the highest zxid that any of them has
    /// just reported. A member that does not get there within `LAG_MAX` is skipped.
    pub(super) fn sources(&mut self, is_eligible: fn(&Member) -> bool) -> Outcome<impl Iterator<Item = Member> + '_> {
        let mut members = self.poll_until("member that serves", Member::is_serving)?.serving();
        self.check_server(&members[0])?;
        members.retain(is_eligible);
        let newest = members.iter().map(Member::zxid).max().unwrap_or_default();
        let this = &*self;
        Ok(members.into_iter().filter_map(move |mut member| {
            let began = Instant::now();
            while member.zxid() < newest && began.elapsed() < LAG_MAX {
                std::thread::sleep(began.elapsed().min(RETRY));
                member = this.ask(&member.address).ok()?;
            }
            (member.zxid() >= newest).then_some(member)
        }))
    }

    fn ask_given(&self, address: &AdminAddress) -> Result<Member, Fault> {
        // A guessed port may belong to another program. Identify it without a login before sending the password.
        if self.ensemble.is_guess() {
            self.ensemble.identify(address).map_err(|error| Fault {
                is_unreachable: true,
                ..Fault::of(&error, format!("{error} (name the admin port with --admin)"))
            })?;
        }
        let member = self.ask(&address.to_string()).map_err(|error| match error {
            Error::Login(_) if self.ensemble.options.login.is_none() => {
                Fault::of(&error, format!("{error} (give --user and --password-file)"))
            }
            _ => Fault::of(&error, error.to_string()),
        })?;
        Ok(Member { is_from_command_line: true, ..member })
    }

    fn ask_reported(&self, id: i64, address: &str) -> Result<Member, Fault> {
        let unknown = || Fault {
            why: format!("the admin port of member {id} is not known (add it to --admin)"),
            is_unreachable: false,
            is_about_credentials: false,
        };
        // The reporting member may have guessed the port, so it gets the login only if it is that member's.
        if self.ensemble.options.login.is_some() {
            let identity = AdminAddress::parse(address)
                .map_err(Error::unreachable)
                .and_then(|it| Identity::ask(&self.ensemble.options, &it));
            let identity = identity.map_err(|error| Fault {
                is_unreachable: true,
                ..Fault::of(&error, format!("member {id}: {error}"))
            })?;
            if identity.id.is_none_or(|it| it.0 != id) {
                return Err(unknown());
            }
        }
        let member = self.ask(address).map_err(|error| Fault::of(&error, format!("member {id}: {error}")))?;
        if member.facts.id != Some(id) || !member.may_belong_to(self.reported_in.as_ref()) {
            return Err(unknown());
        }
        Ok(member)
    }

    fn ask(&self, address: &str) -> Result<Member, Error> {
        let get = |target| http::request_logged_in(&self.ensemble.options, address, "GET", target);
        let route = || Ok(http::parse(address, get("/backup/source")?).map(|facts| (Product::Ringkeeper, facts)));
        let commands = || Ok(Ok(by_commands(&get("/commands/server_stats")?, &get("/commands/configuration")?)));
        let (product, facts) = route_or_commands(route, commands)??;
        Ok(Member {
            address: address.to_owned(),
            product,
            facts,
            answered_at: Instant::now(),
            is_from_command_line: false,
        })
    }
}

/// Builds the facts from ZooKeeper's AdminServer commands. A server that is not serving sends only an error.
fn by_commands(stats: &Value, configuration: &Value) -> (Product, BackupSource) {
    let role = stats["server_stats"]["server_state"].as_str();
    let facts = BackupSource {
        id: configuration["server_id"].as_i64().filter(|_| role != Some("standalone")),
        role: role.map(str::to_owned),
        zxid: stats["server_stats"]["last_processed_zxid"].as_i64().unwrap_or_default(),
        znodes: stats["node_count"].as_u64().unwrap_or_default() as usize,
        // These commands do not report the clock, but `--rotate` orders its files by this time.
        time: ringkeeper_sys::clock::now().wall.0,
        commands: "/commands".to_owned(),
        ..BackupSource::default()
    };
    let is_ringkeeper = stats["version"].as_str().is_some_and(|version| version.contains("ringkeeper"));
    (if is_ringkeeper { Product::RingkeeperWithoutBackupRoutes } else { Product::Apache }, facts)
}

impl MemberStates {
    fn add(&mut self, answer: Result<Member, Fault>) {
        match answer {
            Ok(member) => self.members.push(member),
            Err(fault) => self.errors.push(fault),
        }
    }

    /// The serving members, in order of preference. Given ports come first. In each group the leader is last, because
    /// it is the busiest.
    pub(super) fn serving(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self.members.iter().filter(|it| it.is_serving()).cloned().collect();
        members.sort_by_key(|member| (!member.is_from_command_line, member.is_leader()));
        members
    }
}
