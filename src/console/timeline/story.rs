//! Turns the records into the timeline's entries. An entry claims no more than the records show.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_remote::findings::server_list;
use ringkeeper_state::mail::Seen;
use ringkeeper_zab::View;
use serde::Serialize;

use super::epochs::{self, Epoch, Gap, OUTAGE_MS_MIN, TOLERANCE_MS};
use super::records::{RUNS_PER_MEMBER_MAX, Run, RunId};

const ENTRIES_MAX: usize = 200;

/// Entries of the same millisecond are in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    /// Something earlier is not known.
    Horizon,
    Down,
    Outage,
    Start,
    Leader,
    Up,
    List,
}

#[derive(Debug, Serialize)]
pub(super) struct Entry {
    pub at: i64,
    pub kind: Kind,
    pub title: String,
    pub detail: String,
    /// The members on whose own pages it appears. Empty for all.
    members: Vec<String>,
    epoch: Option<i64>,
    /// Of an outage or a pause.
    pub lasted_ms: Option<i64>,
    /// If false, it may have happened before `at`.
    pub is_exact: bool,
}

impl Entry {
    fn new(at: i64, kind: Kind, member: Option<i64>, title: String, detail: String) -> Entry {
        let members = member.iter().map(i64::to_string).collect();
        Entry { at, kind, title, detail, members, epoch: None, lasted_ms: None, is_exact: true }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Since {
    pub(super) at: i64,
    pub(super) is_exact: bool,
}

#[derive(Default, Serialize)]
pub(crate) struct Story {
    /// The newest is the first.
    pub(super) entries: Vec<Entry>,
    /// The members that have not just told their records.
    pub(super) unheard: Vec<String>,
    /// The members whose last entry says that they are gone.
    #[serde(skip)]
    pub down: BTreeMap<i64, Since>,
}

impl Story {
    /// `live` are the runs of the processes that answer `now`.
    pub(super) fn of(runs: &[&Run], live: &BTreeSet<RunId>, view: &View, now: i64) -> Story {
        let unheard = view.members.keys().filter(|id| live.iter().all(|it| it.0 != id.0));
        let mut story = Story { unheard: unheard.map(ToString::to_string).collect(), ..Story::default() };
        let epochs = epochs::epochs(runs);
        story.tell_epochs(runs, &epochs, view);
        if !epochs.last().is_some_and(|it| it.is_running(live)) {
            let gap =
                epochs::gap(runs, view, epochs.last(), now, |run, it| it.end.is_none() && live.contains(&run.id()));
            story.entries.extend(gap.and_then(|it| outage(&it, now, true)));
        }
        story.tell_pauses(runs, &epochs);
        story.tell_members(runs, live);
        // Only the leader sees every member return. Without its records, a member may have been back in between.
        if epochs.last().is_some_and(|it| !it.has_leaders_records()) {
            story.down.clear();
        }
        story.tell_lists(runs);
        story.tell_horizons(runs);
        story.entries.sort_by_key(|it| (it.at, it.kind));
        story.entries.reverse();
        if let Some(at) = story.entries.get(ENTRIES_MAX).map(|it| it.at) {
            story.entries.truncate(ENTRIES_MAX);
            story.entries.push(Entry::new(
                at,
                Kind::Horizon,
                None,
                "Older entries are not shown".into(),
                String::new(),
            ));
        }
        story
    }

    fn tell_epochs(&mut self, runs: &[&Run], epochs: &[Epoch<'_>], view: &View) {
        for (index, epoch) in epochs.iter().enumerate() {
            let (earlier, first) = (epochs[..index].last(), epoch.first);
            let list = epoch.witness.list_at(first.at);
            let gap = epochs::gap(runs, list.as_ref().unwrap_or(view), earlier, first.at, |run, wait| {
                wait.end.map_or(run.as_of >= first.at, |it| it.epoch >= first.epoch)
            });
            let outage = gap.as_ref().and_then(|it| outage(it, first.at, false));
            // Another member may have led an epoch of which nothing is known.
            let follows = |it: &&Epoch<'_>| {
                it.first.epoch == first.epoch.saturating_sub(1) || gap.as_ref().is_some_and(|it| it.is_certain)
            };
            let (leader, former) = (first.leader, earlier.filter(follows).map(|it| it.first.leader));
            let title = match former {
                _ if epoch.is_restore() => format!("A backup was restored at member {leader}"),
                None => format!("Member {leader} leads"),
                Some(former) if former != leader => format!("Member {leader} took over from member {former}"),
                Some(_) if outage.is_none() && gap.is_some() => format!("Member {leader} stayed the leader"),
                Some(_) => format!("Member {leader} leads again"),
            };
            let mut details = Vec::new();
            if let Some(Gap { began, cause: Some((by, cause)), .. }) = gap.filter(|_| outage.is_none()) {
                let took_ms = first.at.saturating_sub(began);
                details.push(format!("Cause, as member {by} saw it: {cause}. The change took {took_ms} ms."));
            }
            let is_exact = epoch.has_leaders_records();
            if !is_exact {
                let witness = epoch.witness.member;
                details.push(format!("Member {witness} followed it from this time. It may have led before."));
            }
            let members = [Some(leader), former].iter().flatten().map(i64::to_string).collect();
            let entry = Entry::new(first.at, Kind::Leader, None, title, details.join(" "));
            self.entries.extend(outage.into_iter().chain([Entry {
                members,
                epoch: Some(first.epoch),
                is_exact,
                ..entry
            }]));
        }
    }

    /// Nothing is committed while the leader is paused, even if no member has left its epoch.
    fn tell_pauses(&mut self, runs: &[&Run], epochs: &[Epoch<'_>]) {
        for (member, pause) in runs.iter().flat_map(|run| run.pauses().map(|it| (run.member, it))) {
            let (title, detail) =
                (format!("Member {member} stood still"), "Its process or its host was paused or overloaded.");
            let entry = Entry::new(pause.start, Kind::Down, Some(member), title, detail.into());
            self.entries.push(Entry { lasted_ms: Some(pause.end.saturating_sub(pause.start)), ..entry });
        }
        for (index, epoch) in epochs.iter().enumerate() {
            for span in epoch.standstills(epochs.get(index + 1)) {
                let lasted_ms = span.end.saturating_sub(span.start);
                if lasted_ms < OUTAGE_MS_MIN {
                    continue;
                }
                // The other members may have recorded the same outage, or only its end.
                let overlaps =
                    |it: &Entry| it.at < span.end && it.at.saturating_add(it.lasted_ms.unwrap_or(0)) > span.start;
                self.entries.retain(|it| it.kind != Kind::Outage || !overlaps(it));
                let detail = format!("Cause: the leader, member {}, stood still.", epoch.first.leader);
                let entry = Entry::new(span.start, Kind::Outage, None, "No quorum".into(), detail);
                self.entries.push(Entry { lasted_ms: Some(lasted_ms), ..entry });
            }
        }
    }

    /// Several members record the same event. Only the first report of each change of state becomes an entry.
    fn tell_members(&mut self, runs: &[&Run], live: &BTreeSet<RunId>) {
        let mut reports = Vec::from_iter(runs.iter().flat_map(|run| reports_of(run)));
        reports.sort_by_key(|it| (it.at, it.kind));
        let mut states = BTreeMap::new();
        for Report { at, member, kind, by, is_exact, is_trusted, cause } in reports {
            let outlasts = |it: &&&Run| live.contains(&it.id()) || it.as_of > at.saturating_add(TOLERANCE_MS);
            let was_running = runs.iter().filter(outlasts).any(|it| it.member == member && it.started <= at);
            let state = states.get(&member).copied();
            let (what, detail) = match (kind, state) {
                (Kind::Down, Some(Kind::Down)) => continue,
                // The reporter may have been cut off itself, or the member had not finished its start.
                (Kind::Down, _) if was_running && (!is_trusted || state == Some(Kind::Start)) => continue,
                (Kind::Down, _) if by == member => {
                    ("lost its leader", format!("Cause: {}.", cause.unwrap_or_default()))
                }
                (Kind::Down, _) if was_running => {
                    ("was out of contact", format!("Its process did not end, but member {by} lost contact with it."))
                }
                (Kind::Down, _) if is_exact => ("went down", format!("Member {by} lost contact with it.")),
                (Kind::Down, _) => {
                    ("was not reachable", format!("Member {by} noticed it at this time. It may have been down before."))
                }
                (Kind::Start, None | Some(Kind::Down)) => ("started", String::new()),
                (Kind::Start, _) => ("started", "No member recorded when it had stopped.".to_owned()),
                (Kind::Up, Some(Kind::Down | Kind::Start)) => ("joined", "It is in sync with the leader.".to_owned()),
                _ => ("", String::new()),
            };
            states.insert(member, kind);
            match kind {
                Kind::Down => self.down.insert(member, Since { at, is_exact }),
                _ => self.down.remove(&member),
            };
            if !what.is_empty() {
                let entry = Entry::new(at, kind, Some(member), format!("Member {member} {what}"), detail);
                self.entries.push(Entry { is_exact, ..entry });
            }
        }
    }

    fn tell_lists(&mut self, runs: &[&Run]) {
        let mut sightings = Vec::from_iter(runs.iter().flat_map(|it| &it.sightings));
        sightings.sort_by_key(|it| it.at);
        // A member that was away learns of a change late, and may see an addition and a change as one.
        let mut lines = BTreeMap::new();
        for it in sightings {
            let (what, line) = match &it.what {
                Seen::Added(line) => ("was added to the list", &**line),
                Seen::Changed(line) => ("was changed in the list", &**line),
                Seen::Removed => ("was taken off the list", ""),
                Seen::Lost | Seen::Missing | Seen::Joined | Seen::ListReplaced(_) | Seen::Paused(_) => continue,
            };
            if lines.insert(it.member, line) != Some(line) {
                let title = format!("Member {} {what}", it.member);
                self.entries.push(Entry::new(it.at, Kind::List, Some(it.member), title, line.to_owned()));
            }
        }
    }

    fn tell_horizons(&mut self, runs: &[&Run]) {
        for of_member in runs.chunk_by(|one, other| one.member == other.member) {
            let (member, has_most_runs) = (of_member[0].member, of_member.len() == RUNS_PER_MEMBER_MAX);
            let since = of_member.iter().filter_map(|it| it.complete_since());
            self.entries.extend(since.chain(has_most_runs.then_some(of_member[0].started)).max().map(|at| {
                let title = format!("Older records of member {member} were dropped");
                Entry::new(at, Kind::Horizon, None, title, "Earlier entries may be incomplete.".into())
            }));
        }
        self.entries.extend(runs.iter().map(|it| it.started).min().map(|at| {
            let detail = "Members keep these records in memory, and lose them if all restart together.";
            Entry::new(at, Kind::Horizon, None, "Nothing earlier is known".into(), detail.into())
        }));
    }
}

fn outage(gap: &Gap<'_>, until: i64, is_ongoing: bool) -> Option<Entry> {
    let lasted_ms = Some(until.saturating_sub(gap.began)).filter(|it| *it >= OUTAGE_MS_MIN)?;
    let witnesses = server_list(&gap.witnesses).replace("server", "Member");
    let title = match (gap.is_certain, is_ongoing, gap.witnesses.len()) {
        (true, false, _) => "No quorum".to_owned(),
        (true, true, _) => "Still no quorum".to_owned(),
        (false, false, _) => format!("{witnesses} had no quorum"),
        (false, true, 1) => format!("{witnesses} has had no quorum"),
        (false, true, _) => format!("{witnesses} have had no quorum"),
    };
    let cause = gap.cause.map(|(by, cause)| format!("Cause, as member {by} saw it: {cause}."));
    let cause = cause.unwrap_or_else(|| "No member recorded when it began.".to_owned());
    let doubt = if gap.is_certain { "" } else { " No record shows whether the other voters had one." };
    let entry = Entry::new(gap.began, Kind::Outage, None, title, cause + doubt);
    Some(Entry { lasted_ms: Some(lasted_ms), is_exact: gap.cause.is_some(), ..entry })
}

/// One member's word on the state of a member.
struct Report<'a> {
    at: i64,
    member: i64,
    kind: Kind,
    by: i64,
    is_exact: bool,
    /// It comes from a leader, or from the member itself.
    is_trusted: bool,
    cause: Option<&'a str>,
}

fn reports_of(run: &Run) -> Vec<Report<'_>> {
    let by = run.member;
    let own = |at, kind| Report { at, member: by, kind, by, is_exact: true, is_trusted: true, cause: None };
    let (mut reports, mut epoch) = (vec![own(run.started, Kind::Start)], None);
    for wait in &run.waits {
        let Some(end) = wait.end else { continue };
        // The ensemble went on without this member.
        if epoch.replace(end.epoch) == Some(end.epoch) {
            reports.push(Report { cause: wait.cause.as_deref(), ..own(wait.began, Kind::Down) });
        }
        reports.push(own(end.at, if end.leader == by { Kind::Leader } else { Kind::Up }));
    }
    reports.extend(run.sightings.iter().filter_map(|it| {
        let kind = match it.what {
            Seen::Lost | Seen::Missing => Kind::Down,
            Seen::Joined => Kind::Up,
            Seen::Added(_) | Seen::Changed(_) | Seen::Removed | Seen::ListReplaced(_) | Seen::Paused(_) => return None,
        };
        Some(Report {
            member: it.member,
            is_exact: it.what != Seen::Missing,
            is_trusted: it.is_leading,
            ..own(it.at, kind)
        })
    }));
    reports
}
