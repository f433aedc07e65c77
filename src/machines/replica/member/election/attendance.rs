//! Records for operators when this member lost or regained the other members, and when the list of members changed.
//! Nothing here affects the protocol.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkeeper_state::mail::{SIGHTINGS_KEPT, Seen, Sighting};
use ringkeeper_wire::base::{Now, ServerId, WallMs};
use ringkeeper_zab::View;

use super::diagnostics::VOTER_REPLY_TIMEOUT_MS;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::role::Role;

/// A new leader gives its voters this long to connect.
const GRACE_MS: u64 = 4_000;

/// A longer time between two ticks is recorded as a pause of this member.
const PAUSE_MS_MIN: u64 = 2_000;

/// What this member knows about another one at a tick.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sign {
    /// This member leads, and the other one is in sync.
    InSync,
    /// The other one is this member's leader.
    Leads,
    Answers,
    Absent,
    /// This member is between two roles, and will soon know more.
    Pending,
    /// A follower has no connection to the other followers.
    Unwatched,
}

#[derive(Default)]
struct Contact {
    /// The last tick that showed the member, unless it has been out of view since.
    last: Option<(Now, Sign)>,
    is_lost: bool,
    /// It was lost, and has not been in sync since.
    is_awaited: bool,
}

#[derive(Default)]
pub(crate) struct Attendance {
    /// The oldest is the first. Reports share the list.
    pub sightings: Arc<Vec<Sighting>>,
    contacts: BTreeMap<ServerId, Contact>,
    /// The list of members at the last tick.
    list: Option<View>,
    last_tick: Option<Now>,
}

impl Attendance {
    pub(crate) fn tick(&mut self, role: &Role, ensemble: &Ensemble, now: Now) {
        let (me, view) = (ensemble.settings.me, &ensemble.settings.view);
        self.note_pause(me, now);
        self.compare_list(me, view, now);
        // A voter may wait for a silent leader until `syncLimit`. The last contact was before that silence.
        let silent_ms = match role {
            Role::Following(following) if view.is_voter(me) => following.learner.unusual_silence_ms(),
            _ => 0,
        };
        let heard = Now { wall: WallMs(now.wall.0.saturating_sub_unsigned(silent_ms)), ..now };
        for id in view.members.keys().copied().filter(|id| *id != me) {
            let sign = self.sign(id, role, ensemble, now);
            self.note(id, sign, role.orders_writes(), if sign == Sign::Leads { heard } else { now });
        }
    }

    fn note_pause(&mut self, me: ServerId, now: Now) {
        let Some(last) = self.last_tick.replace(now) else { return };
        let paused_ms = now.mono.millis_since(last.mono);
        if paused_ms >= PAUSE_MS_MIN {
            self.record(Sighting { at: last.wall, member: me, seen: Seen::Paused(paused_ms), is_leading: false });
        }
    }

    fn sign(&self, id: ServerId, role: &Role, Ensemble { settings, voting, .. }: &Ensemble, now: Now) -> Sign {
        match role {
            Role::Leading(leader) if leader.is_established() => {
                let led_ms = leader.established_ms(now.mono);
                let last = self.contacts.get(&id).and_then(|it| it.last);
                match leader.learners().reports().filter(|it| it.server == id).map(|it| it.synced).max() {
                    Some(true) => Sign::InSync,
                    Some(false) => Sign::Answers,
                    None if last.is_some_and(|(at, _)| now.mono.millis_since(at.mono) < led_ms) => Sign::Absent,
                    // An observer may learn from a follower.
                    None if !settings.view.is_voter(id) => Sign::Unwatched,
                    // The former leader may be restarted before the grace is over.
                    None if led_ms > VOTER_REPLY_TIMEOUT_MS && matches!(last, Some((_, Sign::Leads))) => Sign::Absent,
                    None if led_ms > GRACE_MS => Sign::Absent,
                    None => Sign::Pending,
                }
            }
            Role::Following(following) if following.is_up_to_date() && following.source() == id => Sign::Leads,
            Role::Following(following) if following.is_up_to_date() => Sign::Unwatched,
            _ if !settings.view.is_voter(id) => Sign::Unwatched,
            Role::Looking if voting.looking_ms(now.mono) >= VOTER_REPLY_TIMEOUT_MS => {
                voting.mesh().absence(id, now.mono).map_or(Sign::Answers, |_| Sign::Absent)
            }
            _ => Sign::Pending,
        }
    }

    fn note(&mut self, member: ServerId, sign: Sign, is_leading: bool, now: Now) {
        let contact = self.contacts.entry(member).or_default();
        let (at, seen) = match sign {
            Sign::Pending => return,
            Sign::Unwatched => {
                // Remember a lost leader for a moment, in case its successor fails before it has missed it.
                let is_fresh = |(at, sign): &(Now, Sign)| {
                    *sign == Sign::Leads && now.mono.millis_since(at.mono) <= GRACE_MS + VOTER_REPLY_TIMEOUT_MS
                };
                *contact = Contact { last: contact.last.filter(is_fresh), ..Contact::default() };
                return;
            }
            Sign::Absent if contact.is_lost => return,
            Sign::Absent => {
                (contact.is_lost, contact.is_awaited) = (true, true);
                contact.last.map_or((now.wall, Seen::Missing), |(at, _)| (at.wall, Seen::Lost))
            }
            Sign::InSync | Sign::Leads | Sign::Answers => {
                (contact.last, contact.is_lost) = (Some((now, sign)), false);
                if sign == Sign::Answers || !std::mem::take(&mut contact.is_awaited) {
                    return;
                }
                (now.wall, Seen::Joined)
            }
        };
        self.record(Sighting { at, member, seen, is_leading });
    }

    fn compare_list(&mut self, me: ServerId, view: &View, now: Now) {
        if self.list.as_ref().is_some_and(|it| it.version == view.version) {
            return;
        }
        let Some(former) = self.list.replace(view.clone()) else { return };
        let [before, lines] =
            [&former, view].map(|it| BTreeMap::from_iter(it.members.iter().map(|(id, it)| (*id, it.to_text()))));
        let replaced = (!former.same_members(view)).then(|| (me, Seen::ListReplaced(former.to_text())));
        self.contacts.retain(|id, _| lines.contains_key(id));
        let new = lines.iter().filter(|(id, line)| before.get(id) != Some(line)).map(|(id, line)| {
            (*id, if before.contains_key(id) { Seen::Changed(line.clone()) } else { Seen::Added(line.clone()) })
        });
        let removed = before.keys().filter(|id| !lines.contains_key(id)).map(|id| (*id, Seen::Removed));
        for (member, seen) in new.chain(removed).chain(replaced) {
            self.record(Sighting { at: now.wall, member, seen, is_leading: false });
        }
    }

    fn record(&mut self, sighting: Sighting) {
        let sightings = Arc::make_mut(&mut self.sightings);
        if sightings.len() == SIGHTINGS_KEPT {
            sightings.remove(0);
        }
        sightings.push(sighting);
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Instant;

    use super::Sign::*;
    use super::*;

    fn at(ms: u64) -> Now {
        Now { mono: Instant::default().plus_ms(ms), wall: WallMs(ms as i64) }
    }

    fn seen(attendance: &Attendance) -> Vec<(i64, Seen)> {
        attendance.sightings.iter().map(|it| (it.at.0, it.seen.clone())).collect()
    }

    /// One sign a second.
    fn after(signs: &[Sign]) -> Vec<(i64, Seen)> {
        let mut attendance = Attendance::default();
        (0..).zip(signs).for_each(|(second, sign)| attendance.note(ServerId(3), *sign, true, at(1000 * second)));
        seen(&attendance)
    }

    #[test]
    fn a_loss_has_the_time_of_the_last_contact_however_late_it_is_noticed() {
        assert_eq!(after(&[InSync, InSync, Pending, Pending, Absent, Absent]), [(1000, Seen::Lost)]);
        assert_eq!(after(&[InSync, Absent, Answers, InSync, InSync]), [(0, Seen::Lost), (3000, Seen::Joined)]);
        assert_eq!(after(&[Leads, Pending, Unwatched, Pending, Absent]), [(0, Seen::Lost)]);
    }

    #[test]
    fn a_member_that_was_out_of_view_is_only_missing() {
        assert_eq!(after(&[Answers, Unwatched, Pending, Absent]), [(3000, Seen::Missing)]);
        assert_eq!(after(&[&[Leads][..], &[Unwatched; 6], &[Absent]].concat()), [(7000, Seen::Missing)]);
    }

    #[test]
    fn old_sightings_are_dropped() {
        assert_eq!(after(&[InSync, Absent].repeat(SIGHTINGS_KEPT)).len(), SIGHTINGS_KEPT);
    }

    #[test]
    fn each_change_of_the_list_is_recorded_once() {
        let mut attendance = Attendance::default();
        let former = View::parse("server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2").unwrap();
        attendance.compare_list(ServerId(1), &former, at(1));
        let view = View { version: 7, ..View::parse("server.1=a:1:2\nserver.2=x:1:2\nserver.4=d:1:2").unwrap() };
        (2..4).for_each(|ms| attendance.compare_list(ServerId(1), &view, at(ms)));
        let line = |id| view.members[&ServerId(id)].to_text();
        let changes =
            [Seen::Changed(line(2)), Seen::Added(line(4)), Seen::Removed, Seen::ListReplaced(former.to_text())];
        assert_eq!(seen(&attendance), changes.map(|it| (2, it)));
    }

    #[test]
    fn a_long_time_without_a_tick_is_a_pause() {
        let mut attendance = Attendance::default();
        [5000, 5100, 6500, 14_500, 14_600].into_iter().for_each(|ms| attendance.note_pause(ServerId(1), at(ms)));
        assert_eq!(seen(&attendance), [(6500, Seen::Paused(8000))]);
    }
}
