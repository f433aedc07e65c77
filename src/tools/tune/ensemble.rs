//! The report on running servers: what was measured, the stage that dominates, and the findings.

use std::time::Duration;

use super::diagnosis::{Diagnosis, Quorum, diagnose};
use super::fragment::Fragment;
use super::member::{Member, Role, Stage};
use super::remedies::{self, named, percent, time};

/// A write of this many milliseconds is slow, even if no rule explains it.
const SLOW_WRITE: f64 = 5.0;

pub(super) fn report(members: &[Member], duration: Duration) -> Fragment {
    let (mut text, diagnosis) = (Fragment::default(), diagnose(members));
    text.paragraph(format!("The servers, measured for {} s. All times are means.", duration.as_secs_f64()));
    let quorum = Quorum::of(members);
    members.iter().for_each(|member| measurements(&mut text, member, &quorum));
    if !members.iter().any(Member::stages_are_known) {
        return text;
    }
    verdict(&mut text, &diagnosis);
    if !members.iter().all(Member::stages_are_known) {
        text.sentence("This leaves out the clients of the servers that were not measured.");
    }
    diagnosis.findings.iter().for_each(|finding| remedies::describe(&mut text, finding, members));
    if !diagnosis.spare_slow_disks.is_empty() {
        text.paragraph(format!(
            "The journal of {} is slow, but the quorum is faster.",
            named(&diagnosis.spare_slow_disks)
        ));
        text.sentence("Writes will wait for it when another voter stops.");
    }
    if diagnosis.findings.is_empty() {
        return text;
    }
    text.paragraph(
        "Make one change at a time. Run `ringkeeper bench --save FILE` before it, and `--baseline FILE` after it.",
    );
    text
}

fn measurements(text: &mut Fragment, member: &Member, quorum: &Quorum<'_>) {
    if let Some(gap) = &member.gap {
        return text.item(format!("server {} {gap}", member.name));
    }
    let role = match member.role {
        Role::Standalone => "standalone",
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Observer => "observer",
    };
    let mut facts = vec![format!("{:.0} writes", member.write_count())];
    facts.extend(member.read.map(|it| format!("a read takes {}", time(it))));
    facts.extend(
        member
            .sync
            .map(|it| format!("an fsync takes {}", if it < 1.0 { "about 1 ms or less".into() } else { time(it) })),
    );
    facts.extend(quorum.round_trip(member).map(|it| format!("a round trip to the leader takes {}", time(it))));
    text.item(format!("server {} ({role}): {}", member.name, facts.join(", ")));
    if let Some(writes) = member.writes {
        let stages = Stage::ALL.map(|it| format!("{} {:.3}", it.name(), writes.stage(it))).join(", ");
        text.item(format!("server {}: a write takes {}: {stages}", member.name, time(writes.mean())));
    }
}

fn verdict(text: &mut Fragment, diagnosis: &Diagnosis<'_>) {
    let Some(writes) = diagnosis.writes else {
        text.paragraph("There were no writes to judge by, or too few.");
        return text.sentence(
            "To judge writes, measure for longer with --duration, or while `ringkeeper bench` or your clients write.",
        );
    };
    let (stage, mean) = (writes.longest_stage(), writes.mean());
    let share = percent(writes.stage(stage) / mean);
    text.paragraph(format!(
        "A write takes {} in the server. Its longest stage is {}, with {share}.",
        time(mean),
        stage.name()
    ));
    match diagnosis.findings.is_empty() {
        true if mean >= SLOW_WRITE => {
            text.sentence(
                "No measured disk, round trip or CPU explains that. `ringkeeper slow` lists single requests.",
            );
        }
        true => {
            text.sentence("Nothing stands out. The servers cannot see the clients' own time, or the network to them.")
        }
        false => {}
    }
}
