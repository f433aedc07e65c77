//! Prints the output of `ringkeeper member`: each member and its state, as a table or as JSON.

use ringkeeper_client::{Answer, Error, at_once};
use ringkeeper_remote::roll::Roll;
use ringkeeper_sys::outln;
use ringkeeper_wire::base::ErrorCode;
use serde_json::json;

use crate::ensemble::roll::{EnsembleClient, LIST_REFUSED};
use crate::table::{self, Field};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Table,
    Json,
}

pub(super) fn print(roll: &Roll, ensemble: &EnsembleClient, form: Form) {
    match form {
        Form::Table => print_table(roll, ensemble),
        Form::Json => print_json(roll, ensemble),
    }
}

fn print_table(roll: &Roll, ensemble: &EnsembleClient) {
    let rows = roll.view.members.iter().map(|(id, member)| {
        let product = ensemble.apache_version(*id).map(|version| format!(" (Apache {version})")).unwrap_or_default();
        let mode = format!("{:8}", roll.mode(*id).unwrap_or("-"));
        Vec::from([member.to_text(), mode, roll.state(*id) + &product].map(Field::from))
    });
    table::lines(&Vec::from_iter(rows)).iter().for_each(|line| outln!("{line}"));
    let (voter_count, in_sync_count) =
        (roll.view.voters().count(), roll.view.voters().filter(|id| roll.acknowledges(*id)).count());
    outln!("version {:x}: {in_sync_count} of {voter_count} voters are in sync", roll.view.version);
}

fn print_json(roll: &Roll, ensemble: &EnsembleClient) {
    let members = roll.view.members.iter().map(|(id, member)| {
        json!({
            "id": id.0,
            "line": member.to_text(),
            "role": if member.observer { "observer" } else { "participant" },
            "address": ensemble.addresses.get(id).map(ToString::to_string),
            "mode": roll.mode(*id),
            "zxid": roll.zxid(*id).map(|zxid| zxid.to_string()),
            "in_step": roll.is_in_step(*id),
            // Scripts may compare this value, so its wording must not change.
            "state": if roll.is_in_step(*id) { "is in step".to_owned() } else { roll.state(*id) },
            "apache": ensemble.apache_version(*id),
        })
    });
    let (version, leader) = (format!("{:x}", roll.view.version), roll.leader().map(|(_, id)| id.0));
    outln!("{}", json!({ "version": version, "leader": leader, "members": members.collect::<Vec<_>>() }));
}

/// Handles a failure to read the member list, and returns the error message.
/// If the cause is a missing quorum, first prints the state of each server in `--server`.
pub(super) fn without_session(error: &Error, ensemble: &EnsembleClient, form: Form) -> String {
    if *error == Error::Refused(ErrorCode::NoAuth) {
        return format!("{LIST_REFUSED}; log in with --user as a user who may read it");
    }
    let Error::Unreachable(_) = error else { return error.to_string() };
    let answers: Vec<_> = at_once(&ensemble.options.servers, |server| (server.to_string(), ensemble.answer_at(server)));
    let count = |wanted: fn(&Answer) -> bool| answers.iter().filter(|(_, answer)| wanted(answer)).count();
    let looking = count(|answer| *answer == Answer::NotServing);
    if looking == 0 || count(|answer| matches!(answer, Answer::Serving { .. })) > 0 {
        return error.to_string();
    }
    let rows = answers.iter().map(|(address, answer)| match answer {
        Answer::Silent(why) => (address, format!("is silent ({why})")),
        _ => (address, "looks for a leader".to_owned()),
    });
    match form {
        Form::Table => rows.for_each(|(address, state)| outln!("{address}  {state}")),
        Form::Json => {
            let members = rows.map(|(address, state)| json!({ "address": address, "in_step": false, "state": state }));
            outln!("{}", json!({ "version": null, "leader": null, "members": members.collect::<Vec<_>>() }));
        }
    }
    format!(
        "there is no leader: {looking} of these {} servers answer, and have no quorum. Start the others; if they \
         are permanently lost, see `ringkeeper help recover`",
        answers.len()
    )
}
