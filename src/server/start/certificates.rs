//! Detects certificate problems that would break the next TLS handshake or restart, and adds them to the status
//! reports. A task periodically makes trial handshakes with the other members (`peers/trial.rs`). The trials
//! also decide when the default verification of host names begins (`peers/host_names.rs`).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringkeeper_auth::tls::PeerKind;
use ringkeeper_http::Machines;
use ringkeeper_state::mail::{HostFacts, SurveyKind};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::ServerId;
use ringkeeper_zab::{Member, View};

use crate::clients::keyring::Keyring;
use crate::housekeeping::Housekeeping;
use crate::peers::host_names::HostNames;
use crate::peers::trial::{self, Trial};

/// The minimum time between two rounds of trials, even if unauthenticated peers keep causing failed handshakes.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The maximum time between two rounds. No event announces an expiry, or a new certificate on an Apache member.
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
pub(super) struct Certificates {
    /// Those for clients and for members.
    keyrings: Vec<Arc<Keyring>>,
    /// Those of the HTTP ports, which are opened later.
    http_keyrings: Arc<Mutex<Vec<Arc<Keyring>>>>,
    last_round: Arc<Mutex<Round>>,
}

/// What a round of trials has found.
#[derive(Clone, Default)]
struct Round {
    rejections: Vec<String>,
    /// The certificates that keep host name verification from beginning.
    unnamed: Vec<String>,
    /// There are other members, and each has passed.
    have_all_passed: bool,
}

impl Certificates {
    pub(super) fn new(keyrings: impl Iterator<Item = Arc<Keyring>>) -> Certificates {
        Certificates { keyrings: keyrings.collect(), ..Certificates::default() }
    }

    pub(super) fn add_http_keyring(&self, keyring: Arc<Keyring>) {
        self.http_keyrings.lock().expect("no holder panics").push(keyring);
    }

    /// Adds the current problems and the certificates' expiry to the `facts` for status reports.
    pub(super) fn add_to(&self, mut facts: HostFacts) -> HostFacts {
        let in_use = Vec::from_iter(self.keyrings.iter().filter(|it| it.is_in_use()).cloned());
        let all = [&in_use[..], &self.http_keyrings.lock().expect("no holder panics")].concat();
        if all.is_empty() {
            return facts;
        }
        // The prefixes of the settings that name the files, such as `ssl.quorum.`. Two ports may share them.
        let stale = all.iter().filter(|it| it.is_stale()).map(|it| it.context().served.others.prefix());
        // The cause stays in the log: it names files, and anybody may ask `srvr`.
        let stale = BTreeSet::from_iter(stale).into_iter().map(|prefix| {
            format!(
                "server {} cannot load the changed files of {prefix}*, so it would not start again; see RK1202 in its log",
                facts.setting("serverId"),
            )
        });
        let round = self.last_round.lock().expect("no holder panics").clone();
        (facts.certificate_problems, facts.unnamed_members) = (stale.chain(round.rejections).collect(), round.unnamed);
        facts.gauges.push(("certificate_problems", facts.certificate_problems.len() as i64));
        facts.gauges.extend(in_use.iter().map(|keyring| {
            let is_quorum = keyring.context().served.others == PeerKind::Members;
            let name = if is_quorum { "quorum_certificate_expires_in_s" } else { "certificate_expires_in_s" };
            (name, keyring.expires() - clock::now().wall.0 / 1000)
        }));
        let first = in_use.iter().map(|it| it.context().first_expiry()).min();
        HostFacts { first_expiring_certificate: first.map(|(_, certificate)| certificate), ..facts }
    }

    /// Starts the task for trial handshakes.
    pub(super) fn start_test_handshakes(
        &self,
        keyring: Arc<Keyring>,
        host_names: Option<Arc<HostNames>>,
        machines: Machines,
        housekeeping: &Housekeeping,
    ) {
        let (shared, mut known, mut due) = (self.last_round.clone(), Round::default(), Instant::now());
        let mut pause = PAUSE_MIN;
        housekeeping.spawn(|workers| async move {
            loop {
                tokio::time::sleep(PAUSE_MIN).await;
                // Try at once after a certificate change or a failed handshake, and for as long as a problem is known.
                if keyring.take_test_request() || !known.rejections.is_empty() {
                    due = Instant::now();
                }
                if Instant::now() >= due
                    && let Some((me, view)) = current_members(&machines).await
                {
                    let (keyring, names) = (keyring.clone(), host_names.clone());
                    let round = workers.run(move || test_all_members(&keyring, names.as_deref(), me, &view)).await;
                    for new in round.rejections.iter().filter(|it| !known.rejections.contains(*it)) {
                        tracing::warn!(code = "RK1203", "the next TLS handshake would fail: {new}");
                    }
                    for new in round.unnamed.iter().filter(|it| !known.unnamed.contains(*it)) {
                        tracing::warn!(code = "RK1203", "members' host names are not verified yet: {new}");
                    }
                    match host_names.clone().filter(|it| !it.is_enforced()) {
                        Some(host_names) if round.have_all_passed => workers.run(move || host_names.enforce()).await,
                        // Members that start together may not answer yet, so the first rounds come sooner.
                        Some(_) => pause = PAUSE_MAX.min(pause * 3 / 2),
                        None => pause = PAUSE_MAX,
                    }
                    shared.lock().expect("no holder panics").clone_from(&round);
                    (known, due) = (round, Instant::now() + pause);
                }
            }
        });
    }
}

/// This member's id and its list of servers. `None`: they are not known yet.
async fn current_members(machines: &Machines) -> Option<(ServerId, View)> {
    let member = machines.replica(|replica, now, _| replica.report(SurveyKind::Host, now).member).await.ok()??;
    Some((member.me, View::parse(&member.view).ok()?))
}

fn test_all_members(keyring: &Keyring, host_names: Option<&HostNames>, me: ServerId, view: &View) -> Round {
    let context = keyring.context();
    let peers = view.members.values().filter(|it| it.id != me);
    let is_enforced = host_names.is_some_and(HostNames::is_enforced);
    let test = |peer: &Member| (!peer.has_wildcard()).then(|| trial::run(&context, me, peer, is_enforced))?;
    let own = trial::own_client_name(&context, me, view, host_names);
    let trials = Vec::from_iter(peers.map(test).chain(own.map(Some)));
    let have_all_passed = !trials.is_empty() && trials.iter().all(|it| *it == Some(Trial::Passed));
    // The text quotes a peer's certificate. Limit its length and replace control characters, so that it cannot forge
    // lines in `srvr` or the log.
    let cleaned = |text: String| format!("{text:.1000}").replace(char::is_control, "?");
    let mut round = Round { have_all_passed, ..Round::default() };
    for trial in trials.into_iter().flatten() {
        match trial {
            Trial::Rejected(text) => round.rejections.push(cleaned(text)),
            Trial::Unnamed(text) if host_names.is_some() => round.unnamed.push(cleaned(text)),
            Trial::Unnamed(_) | Trial::Passed => {}
        }
    }
    round
}
