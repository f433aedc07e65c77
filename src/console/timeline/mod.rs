//! The console's timeline: leaders, outages, and members that left or came back.
//!
//! Each member's replica records what it sees, whether or not a page is open. The consoles pass these records on, so
//! that they outlive a restart. The entries are a function of the records, and so are the same on every member.
//!
//! ```text
//!   records.rs  what one process has recorded, and the copies of all      story.rs  the entries
//!   epochs.rs   who led when, and the gaps in between
//! ```

mod epochs;
mod records;
mod story;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ringkeeper_http::Failure;
use ringkeeper_state::mail::{ReplicaReport, SurveyKind};
use ringkeeper_wire::base::ServerId;
use ringkeeper_zab::View;

use self::records::Records;
pub(super) use self::records::Run;
pub(super) use self::story::{Since, Story};
use super::charts::{Pulse, clock};
use super::{Console, locked};

const STEP: Duration = Duration::from_secs(2);

/// How often a member announces its news. Another member may still be starting at the first time.
const ANNOUNCEMENTS: u32 = 2;

#[derive(Default)]
pub(super) struct Timeline {
    records: Mutex<Records>,
    /// When this process started. It identifies its run, so it must not follow the clock.
    started: OnceLock<i64>,
    /// Another member has announced news.
    pub is_behind: AtomicBool,
}

impl Timeline {
    fn own_run(&self, replica: &ReplicaReport) -> Option<Run> {
        let started = self.started.get_or_init(|| replica.now_wall.0.saturating_sub_unsigned(replica.uptime_ms));
        Run::of(replica, *started)
    }

    /// All known runs. The first is that of this process.
    pub(super) fn runs(&self, replica: &ReplicaReport) -> Vec<Run> {
        self.own_run(replica).into_iter().chain(locked(&self.records).runs().cloned()).collect()
    }

    /// `pulses` are from the members that have just answered an [`exchange`].
    pub(super) fn story(&self, replica: &ReplicaReport, view: &View, pulses: &BTreeMap<ServerId, Pulse>) -> Story {
        let (own, mut records) = (self.own_run(replica), locked(&self.records));
        let live = own.iter().chain(pulses.values().filter_map(|it| it.runs.first())).map(Run::id).collect();
        records.merge(own);
        Story::of(&Vec::from_iter(records.runs()), &live, view, clock())
    }
}

/// Fetches the other members' pulses, and keeps their records. With `has_news`, they will fetch this member's in turn.
pub(super) async fn exchange(console: &Console, has_news: bool) -> Result<BTreeMap<ServerId, Pulse>, Failure> {
    let (options, target) =
        (console.peer_options().await?.admin.clone(), format!("pulse?runs=true&has_news={has_news}"));
    let answers = console.ask_others::<Pulse>(&target, options, None).await?;
    let pulses = BTreeMap::from_iter(answers.into_iter().filter_map(|(id, pulse)| Some((id, pulse.ok()?))));
    locked(&console.state.timeline.records).merge(pulses.values().flat_map(|it| it.runs.iter().cloned()));
    Ok(pulses)
}

/// Exchanges records after something has happened. A quiet ensemble sends no requests.
pub(super) async fn spread(console: Arc<Console>) {
    let (mut known, mut announcements) = (None, 0_u32);
    loop {
        tokio::time::sleep(STEP).await;
        let Ok(report) = console.control.machines.survey(SurveyKind::Host).await else { continue };
        let own = report.replica.member.as_ref().map(|it| (it.elections.clone(), it.sightings.clone()));
        if own != known {
            (known, announcements) = (own, ANNOUNCEMENTS);
        }
        let is_due = console.state.timeline.is_behind.swap(false, Relaxed) || announcements > 0;
        if is_due && exchange(&console, announcements > 0).await.is_ok() {
            announcements = announcements.saturating_sub(1);
        }
    }
}
