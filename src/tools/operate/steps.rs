//! Decides the next reconfig step that `ringkeeper member` takes towards the wanted membership. This file does no I/O.
//!
//! Each step is derived from the members' current state (a [`Roll`]), so an interrupted command can simply be run
//! again.
//! A new server becomes a voter only once it is in sync, and no step leaves the ensemble without a quorum.
//!
//! A server is *listed* if it is in the current member list.

use ringkeeper_client::Answer;
use ringkeeper_remote::roll::Roll;
use ringkeeper_wire::base::ServerId;
use ringkeeper_zab::{Member, View};

/// A change of the members: the one that is wanted, or a step towards it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Change {
    pub joining: Option<Member>,
    pub leaving: Option<ServerId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum NextStep {
    Done,
    Wait(String),
    /// The new server is running, but the members do not accept it yet. Add it as an observer first.
    AddAsObserver(Change),
    /// Send this reconfig now.
    Reconfigure(Change),
    /// The change would leave no quorum, unless members come back.
    Unsafe(String),
    Impossible(String),
}

impl Change {
    /// Returns the next step towards this change.
    ///
    /// `was_listed` means that the new server has been listed at some time during this command. The members then
    /// already accept its connections, so it is not added as an observer again.
    pub(super) fn next(&self, roll: &Roll, was_listed: bool) -> NextStep {
        let mut wanted = roll.view.clone();
        let leaving = self.leaving.filter(|id| wanted.members.remove(id).is_some());
        let listed = self.joining.as_ref().and_then(|new| wanted.members.insert(new.id, new.clone()));
        // An existing member may change its role, but not its addresses or ports.
        if let (Some(new), Some(listed)) = (&self.joining, &listed)
            && ((&new.client, &new.secure_client) != (&listed.client, &listed.secure_client)
                || !single_member_view(new)
                    .same_members(&single_member_view(&Member { observer: new.observer, ..listed.clone() })))
        {
            return NextStep::Impossible(format!(
                "there is a {} already; remove it, or take another id",
                listed.to_text()
            ));
        }
        // From here on, `joining` and `leaving` hold only what remains to be done.
        let joining = self.joining.clone().filter(|new| listed.as_ref().is_none_or(|it| it.observer != new.observer));
        let is_applied = joining.is_none() && leaving.is_none();
        if !is_applied && wanted.is_hierarchical() {
            return NextStep::Impossible(
                "the ensemble has groups; give the whole list with zkCli.sh's `reconfig`".into(),
            );
        }
        if wanted.voters().next().is_none() {
            return NextStep::Impossible("no voter would be left".into());
        }
        if let Some(new) = &self.joining {
            // After the reconfig, a new voter may still be running as an observer for a moment.
            let has_role = new.observer || !is_applied || roll.acknowledges(new.id);
            if listed.is_none() && !was_listed && roll.answers[&new.id] == Answer::NotServing {
                return NextStep::AddAsObserver(Change {
                    joining: Some(Member { observer: true, ..new.clone() }),
                    leaving: None,
                });
            } else if !roll.is_in_step(new.id) {
                return NextStep::Wait(format!("server {} {}", new.id, roll.state(new.id)));
            } else if !has_role {
                return NextStep::Wait(format!("server {} has not started to act as a voter yet", new.id));
            }
        }
        match (roll.has_quorum(&wanted, &[]), &joining) {
            _ if is_applied => NextStep::Done,
            (Ok(()), _) => NextStep::Reconfigure(Change { joining, leaving }),
            // The new list has a quorum only with the new voter, as when one voter grows to two. So that server must
            // acknowledge the reconfig, which an observer does not do. Remove it from the list first. It then
            // reconnects as an unlisted follower, which does acknowledge, and a later step adds it as a voter.
            (Err(_), Some(new)) if wanted.has_quorum_of(|id| roll.acknowledges(id) || id == new.id) => match listed {
                Some(_) => NextStep::Reconfigure(Change { joining: None, leaving: Some(new.id) }),
                None => NextStep::Wait(format!(
                    "server {} has to follow as a participant, but is still an observer",
                    new.id
                )),
            },
            (Err(why), _) => NextStep::Unsafe(why),
        }
    }
}

/// A member list with only this member, so that `View::same_members` can compare two members.
fn single_member_view(member: &Member) -> View {
    View { members: [(member.id, member.clone())].into(), ..View::default() }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Zxid;

    use super::*;

    fn member(id: i64, observer: bool) -> Member {
        let view = View::parse(&format!("server.{id}=zk{id}:2888:3888;2181")).unwrap();
        Member { observer, ..view.members[&ServerId(id)].clone() }
    }

    /// Builds a roll from one letter per server, starting at id 1.
    /// - `roles`: (v)oter, (o)bserver, or `-` for unlisted.
    /// - `states`: (l)eader, (f)ollower, (o)bserver, (b)ehind, (n)ot serving, or (s)ilent.
    fn roll(roles: &str, states: &str) -> Roll {
        let listed = (1..).zip(roles.chars()).filter(|(_, role)| *role != '-');
        let members = listed.map(|(id, role)| (ServerId(id), member(id, role == 'o'))).collect();
        let serving = |mode: &str, zxid| Answer::Serving { mode: mode.into(), zxid: Zxid(zxid) };
        let answer = |letter| match letter {
            'l' => serving("leader", 9),
            'f' => serving("follower", 9),
            'o' => serving("observer", 9),
            'b' => serving("follower", 2),
            'n' => Answer::NotServing,
            _ => Answer::Silent("down".into()),
        };
        Roll {
            view: View { members, ..View::default() },
            answers: (1..).map(ServerId).zip(states.chars().map(answer)).collect(),
        }
    }

    fn add(id: i64, observer: bool) -> Change {
        Change { joining: Some(member(id, observer)), leaving: None }
    }

    fn remove(id: i64) -> Change {
        Change { joining: None, leaving: Some(ServerId(id)) }
    }

    #[test]
    fn a_server_votes_only_after_it_has_caught_up() {
        let next = |roles, states| add(4, false).next(&roll(roles, states), false);
        for (roles, states) in
            [("vvv-", "lffs"), ("vvv-", "lffl"), ("vvvo", "lffn"), ("vvv-", "lffb"), ("vvvv", "lffo")]
        {
            assert!(matches!(next(roles, states), NextStep::Wait(_)), "{roles} {states}");
        }
        assert_eq!(next("vvv-", "lffn"), NextStep::AddAsObserver(add(4, true)));
        assert_eq!(next("vvvo", "lffo"), NextStep::Reconfigure(add(4, false)));
        assert_eq!(next("vvvv", "lfff"), NextStep::Done);
    }

    #[test]
    fn another_client_port_is_not_taken_for_the_listed_one() {
        let moved = Change { joining: Some(Member::parse("server.3=zk3:2888:3888;2182").unwrap()), leaving: None };
        assert!(matches!(moved.next(&roll("vvv", "lff"), true), NextStep::Impossible(_)));
    }

    #[test]
    fn the_second_voter_goes_the_way_round() {
        let next = |roles, states| add(2, false).next(&roll(roles, states), true);
        assert_eq!(next("vo", "lo"), NextStep::Reconfigure(remove(2)));
        assert!(matches!((next("v-", "lo"), next("v-", "ln")), (NextStep::Wait(_), NextStep::Wait(_))));
        assert_eq!(next("v-", "lf"), NextStep::Reconfigure(add(2, false)));
    }

    #[test]
    fn no_step_loses_the_quorum() {
        assert!(matches!(remove(2).next(&roll("vvv", "lfs"), false), NextStep::Unsafe(_)));
        assert!(matches!(add(2, true).next(&roll("vvv", "lfb"), false), NextStep::Unsafe(_)));
        assert!(matches!(remove(1).next(&roll("vo", "lo"), false), NextStep::Impossible(_)));
        assert_eq!(remove(3).next(&roll("vvv", "lfs"), false), NextStep::Reconfigure(remove(3)));
        assert_eq!(remove(7).next(&roll("vvv", "lfs"), false), NextStep::Done);
        let replace = Change { leaving: Some(ServerId(3)), ..add(4, false) };
        assert_eq!(replace.next(&roll("vvvo", "lfso"), true), NextStep::Reconfigure(replace.clone()));
    }
}
