//! Detects certificate problems that would break the next TLS handshake or restart, and adds them to the status
//! reports. A thread periodically makes trial handshakes with the other members (`peers/trial.rs`).

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{io, thread};

use ringkeeper_console::control::Machines;
use ringkeeper_state::mail::{HostFacts, SurveyKind};
use ringkeeper_zab::View;

use crate::clients::keyring::Keyring;
use crate::peers::trial;

/// The minimum time between two rounds of trials, even if unauthenticated peers keep causing failed handshakes.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The maximum time between two rounds. No event announces an expiry, or a new certificate on an Apache member.
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
pub(super) struct Certificates {
    keyrings: Vec<Arc<Keyring>>,
    /// The problems that the last round of trials found.
    rejections: Arc<Mutex<Vec<String>>>,
}

impl Certificates {
    pub(super) fn new(keyrings: impl Iterator<Item = Arc<Keyring>>) -> Certificates {
        Certificates { keyrings: keyrings.collect(), ..Certificates::default() }
    }

    /// Adds the current problems and the certificate that expires first to the `facts` for status reports.
    pub(super) fn add_to(&self, mut facts: HostFacts) -> HostFacts {
        let Some((_, first)) = self.keyrings.iter().map(|it| it.context().first_expiry()).min() else { return facts };
        // The cause stays in the log: it names files, and anybody may ask `srvr`.
        let stale = self.keyrings.iter().filter(|it| it.is_stale()).map(|keyring| {
            format!(
                "server {} cannot load the changed files of {}*, so it would not start again; see RK1202 in its log",
                facts.setting("serverId"),
                // The prefix of the settings that name these files, such as `ssl.quorum.`.
                keyring.context().served.others.prefix()
            )
        });
        facts.certificate_problems = stale.chain(self.rejections.lock().expect("no holder panics").clone()).collect();
        facts.gauges.push(("certificate_problems", facts.certificate_problems.len() as i64));
        HostFacts { first_expiring_certificate: Some(first), ..facts }
    }

    /// Starts the thread for trial handshakes. It runs until all clones of `self` are dropped.
    pub(super) fn start_test_handshakes(&self, keyring: Arc<Keyring>, machines: Machines) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let (shared, mut known_problems, mut due) = (Arc::downgrade(&self.rejections), Vec::new(), Instant::now());
        let run = move || {
            while let Some(shared) = shared.upgrade() {
                thread::sleep(PAUSE_MIN);
                // Try at once after a certificate change or a failed handshake, and for as long as a problem is known.
                if keyring.take_test_request() || !known_problems.is_empty() {
                    due = Instant::now();
                }
                if Instant::now() >= due
                    && let Some(problems) = runtime.block_on(test_all_members(&keyring, &machines))
                {
                    for new in problems.iter().filter(|it| !known_problems.contains(*it)) {
                        tracing::warn!(code = "RK1203", "the next TLS handshake would fail: {new}");
                    }
                    shared.lock().expect("no holder panics").clone_from(&problems);
                    (known_problems, due) = (problems, Instant::now() + PAUSE_MAX);
                }
            }
        };
        thread::Builder::new().name("tls-trials".to_owned()).spawn(run).map(drop)
    }
}

/// `None`: the current members are not known yet.
async fn test_all_members(keyring: &Keyring, machines: &Machines) -> Option<Vec<String>> {
    let member = machines.replica(|replica, now, _| replica.report(SurveyKind::Host, now).member).await.ok()??;
    let (view, context) = (View::parse(&member.view).ok()?, keyring.context());
    let peers = view.members.values().filter(|it| it.id != member.me && !it.has_wildcard());
    let problems = peers.filter_map(|peer| trial::rejection(&context, member.me, peer));
    // The text quotes a peer's certificate. Limit its length and replace control characters, so that it cannot forge
    // lines in `srvr` or the log.
    Some(problems.map(|text| format!("{text:.1000}").replace(char::is_control, "?")).collect())
}
