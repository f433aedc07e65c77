//! Finds a write that the access rules would refuse, before an undo of several transactions has begun.
//!
//! A server applies the rules to a whole request before it looks at the tree. So the writes are sent in a trial that is
//! built to fail. The error NoAuth means that the rules refuse a write. Any other error means that they allow the
//! writes.

use ringkeeper_client::{Change, Client, Error, NewNode, Refusal};
use ringkeeper_history::undo::{Step, requests};
use ringkeeper_state::access::AccessMode;
use ringkeeper_wire::base::ErrorCode;
use ringkeeper_wire::phrases::ACCESS_RULES;

/// The limits for one trial. They are lower than those of the real multis, because a trial adds two checks.
const STEPS_MAX: usize = 2500;
const BYTES_MAX: usize = 500_000;

const NO_AUTH: Error = Error::Refused(ErrorCode::NoAuth);

/// Returns the first step that the rules refuse. Connection errors give `None`, because the real writes will report
/// them.
pub(super) fn first_refused<'a>(client: &Client, steps: &'a [Step]) -> Option<&'a Step> {
    let srvr = ringkeeper_client::ask(client.options(), &client.status().server?, "srvr").ok()?;
    // No trial is needed unless the server enforces access rules.
    srvr.lines().find_map(|line| line.strip_prefix(ACCESS_RULES)?.strip_prefix(AccessMode::Enforce.name()))?;
    let mut trial_results =
        requests(steps, STEPS_MAX, BYTES_MAX).into_iter().map(|request| send_trial(client, request));
    trial_results.find_map(Result::transpose)?.ok()
}

fn send_trial<'a>(client: &Client, request: &'a [Step]) -> Result<Option<&'a Step>, Error> {
    // The multi first checks that one znode has version 0 and also version 1. That always fails, so nothing is written.
    let contradictory_checks = [0, 1].map(|version| Change::Check { path: request[0].path().to_owned(), version });
    let (check_count, mut changes) = (contradictory_checks.len(), Vec::from(contradictory_checks));
    for step in request {
        let path = step.path().to_owned();
        changes.push(match *step {
            Step::Create { .. } => Change::Create(NewNode::new(&path, b"")),
            Step::Set { version, .. } => Change::Set { path, data: None, version },
            Step::Delete { version, .. } => Change::Delete { path, version },
            // A setACL cannot be in a multi, so it is the only step of this request. Try it with an empty ACL, which
            // every server rejects.
            Step::SetAcl { version, .. } => {
                return match client.set_acl(&path, &[], version).wait() {
                    Err(error @ Error::Refused(_)) => Ok((error == NO_AUTH).then_some(step)),
                    other => other.map(|_| None),
                };
            }
        });
    }
    Ok(match client.multi(&changes).wait()? {
        Err(Refusal { index, error }) if error == NO_AUTH => {
            index.checked_sub(check_count).and_then(|at| request.get(at))
        }
        _ => None,
    })
}
