//! What one server did between two scrapes of its metrics. All times are in milliseconds.

use std::collections::BTreeMap;

use crate::status::sample::Sampled;

use super::metrics::{Interval, Scrape};

const STAGE_METRIC: &str = "ringkeeper_write_stage_seconds";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    Queue,
    Judge,
    Disk,
    Quorum,
    Apply,
    Send,
}

impl Stage {
    pub(super) const ALL: [Stage; 6] =
        [Stage::Queue, Stage::Judge, Stage::Disk, Stage::Quorum, Stage::Apply, Stage::Send];

    pub(super) fn name(self) -> &'static str {
        ["queue", "judge", "disk", "quorum", "apply", "send"][self as usize]
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Role {
    #[default]
    Standalone,
    Leader,
    Follower,
    Observer,
}

/// The writes of a server's own clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writes {
    pub count: f64,
    /// The mean time in each stage, in the order of [`Stage::ALL`].
    pub stages: [f64; 6],
}

impl Writes {
    pub(super) fn mean(&self) -> f64 {
        self.stages.iter().sum()
    }

    pub(super) fn stage(&self, stage: Stage) -> f64 {
        self.stages[stage as usize]
    }

    pub(super) fn longest_stage(&self) -> Stage {
        Stage::ALL.into_iter().max_by(|a, b| self.stage(*a).total_cmp(&self.stage(*b))).expect("there are stages")
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Executor {
    /// Such as `replica+shard0`.
    pub name: String,
    /// The fraction of the time in which it worked.
    pub busy: f64,
    /// The fraction of the time in which it was ready to run, but had no CPU.
    pub without_cpu: f64,
    pub mailbox_wait: f64,
    /// The mean length of a turn, with the wait for a CPU.
    pub turn: f64,
}

impl Executor {
    pub(super) fn has_replica(&self) -> bool {
        self.name.contains("replica")
    }

    pub(super) fn has_shard(&self) -> bool {
        self.name.contains("shard")
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    /// The id, or the address of a server without one.
    pub name: String,
    pub role: Role,
    /// Why the stages of its writes are not known, as the rest of a sentence about the server.
    pub gap: Option<String>,
    pub settings: BTreeMap<String, String>,
    pub writes: Option<Writes>,
    pub read: Option<f64>,
    /// The mean time of a journal sync. The server rounds each one down to whole milliseconds.
    pub sync: Option<f64>,
    pub executors: Vec<Executor>,
    pub is_pinned: bool,
    /// The number of CPUs in its affinity mask, if it exports that.
    pub cpus: Option<f64>,
    /// Its CPU quota, in CPUs.
    pub quota: Option<f64>,
    /// The fraction of the time for which the quota has stopped it.
    pub throttled: f64,
    /// On the leader: the round trip to each connected member, by name.
    pub round_trips: BTreeMap<String, f64>,
}

impl Member {
    pub(super) fn of(sampled: Sampled) -> Member {
        let role = match (sampled.is_voter, &*sampled.state) {
            (None, _) => Role::Standalone,
            (Some(false), _) => Role::Observer,
            (Some(true), "leader") => Role::Leader,
            (Some(true), _) => Role::Follower,
        };
        let mut member = Member { name: sampled.name, role, settings: sampled.settings, ..Member::default() };
        let (pages, release) = (sampled.scrapes.as_ref(), sampled.release.unwrap_or_default());
        member.gap = match pages {
            _ if sampled.is_apache => Some(format!("runs Apache ZooKeeper {release}, which does not measure stages")),
            Err(why) => Some(format!("cannot be reached: {why}")),
            Ok(([before, after], time)) => {
                let interval = Interval { before: Scrape::parse(before), after: Scrape::parse(after) };
                member.read_from(&interval, time.as_secs_f64()).err()
            }
        };
        member.settings.extend(
            ["dataDir", "dataLogDir"].map(String::from).into_iter().zip(sampled.directories.into_iter().flatten()),
        );
        member
    }

    fn read_from(&mut self, interval: &Interval<'_>, seconds: f64) -> Result<(), String> {
        let Interval { before, after } = interval;
        if after.get("ringkeeper_has_leader") == Some(0.0) {
            return Err("has no leader; run `ringkeeper status`".to_owned());
        }
        if after.get("uptime").zip(before.get("uptime")).is_some_and(|(after, before)| after < before + seconds * 500.0)
        {
            return Err("restarted during the measurement".to_owned());
        }
        if ["ringkeeper_has_leader", "ringkeeper_is_leader"].iter().any(|it| before.get(it) != after.get(it)) {
            return Err("changed its role during the measurement".to_owned());
        }
        if self.role == Role::Follower && after.get("ringkeeper_is_leader") == Some(1.0) {
            self.role = Role::Leader;
        }
        self.is_pinned =
            after.get("ringkeeper_pinned").map_or(!self.setting_is("ringkeeper.pin", false), |it| it > 0.0);
        (self.cpus, self.quota) =
            (after.get("ringkeeper_cpus"), after.get("ringkeeper_cpu_quota").filter(|it| *it > 0.0));
        self.throttled = (interval.growth("ringkeeper_cpu_throttled_seconds_total").unwrap_or(0.0) / seconds).min(1.0);
        self.sync = interval.mean("fsynctime", "");
        // Each of the two scrapes has a round trip to each member. Take the shorter one, which includes less queueing.
        let earlier = BTreeMap::from_iter(before.by_label("ringkeeper_round_trip_seconds", "server"));
        for (name, time) in after.by_label("ringkeeper_round_trip_seconds", "server") {
            self.round_trips.insert(name.to_owned(), 1e3 * earlier.get(name).map_or(time, |it| it.min(time)));
        }
        let names = after.by_label("ringkeeper_executor_busy_seconds_total", "executor");
        self.executors = names.into_iter().map(|(name, _)| executor(interval, name, seconds)).collect();
        let stages = Stage::ALL.map(|it| interval.mean(STAGE_METRIC, &format!("{{stage=\"{}\"}}", it.name())));
        // The stage histograms hold only a sample of the writes, so take the count from `updatelatency`.
        let count = interval.growth("updatelatency_count").filter(|it| *it > 0.0 && stages.iter().any(Option::is_some));
        self.writes = count.map(|count| Writes { count, stages: stages.map(|it| 1e3 * it.unwrap_or(0.0)) });
        self.read = interval.mean("ringkeeper_request_seconds", "{kind=\"read\"}").map(|it| 1e3 * it);
        Ok(())
    }

    pub(super) fn stages_are_known(&self) -> bool {
        self.gap.is_none()
    }

    pub(super) fn is_voter(&self) -> bool {
        self.role != Role::Observer
    }

    pub(super) fn write_count(&self) -> f64 {
        self.writes.map_or(0.0, |it| it.count)
    }

    /// `None` if it has no value.
    pub(super) fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str).filter(|it| !it.is_empty())
    }

    pub(super) fn number(&self, key: &str) -> u32 {
        self.setting(key).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    pub(super) fn setting_is(&self, key: &str, value: bool) -> bool {
        self.setting(key).is_some_and(|it| it.eq_ignore_ascii_case(&value.to_string()))
    }
}

fn executor(interval: &Interval<'_>, name: &str, seconds: f64) -> Executor {
    let labels = format!("{{executor=\"{name}\"}}");
    let growth = |metric: &str| interval.growth(&format!("ringkeeper_executor_{metric}{labels}")).unwrap_or(0.0);
    let (busy, without_cpu) = (growth("busy_seconds_total"), growth("cpu_wait_seconds_total"));
    Executor {
        name: name.to_owned(),
        busy: (busy / seconds).min(1.0),
        without_cpu: (without_cpu / seconds).min(1.0),
        mailbox_wait: 1e3 * interval.mean("ringkeeper_executor_mailbox_wait_seconds", &labels).unwrap_or(0.0),
        turn: 1e3 * (busy + without_cpu) / growth("turn_seconds_count").max(1.0),
    }
}
