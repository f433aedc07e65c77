//! Decides whether members may be stopped, for `ok-to-stop`, `status` and the console.

use std::collections::BTreeSet;

use ringkeeper_client::Answer;
use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::phrases::WOULD_NOT_START;

use crate::roll::{Roll, certificate_problems};
use crate::undialable::Undialable;

/// What makes a stop unsafe although enough voters are in sync.
pub struct Obstacles {
    /// Set if members cannot complete TLS handshakes with each other.
    pub certificate_problem: Option<String>,
    pub undialable: Undialable,
    /// The members whose configuration on disk has an error.
    pub unstartable: BTreeSet<ServerId>,
}

impl Obstacles {
    /// `answers` are the members' answers to `srvr`.
    pub fn of<'a>(roll: &Roll, answers: impl IntoIterator<Item = (ServerId, &'a str)>) -> Obstacles {
        let answers = Vec::from_iter(answers);
        let texts = || answers.iter().map(|(_, srvr)| *srvr);
        let unstartable = answers.iter().filter(|(_, srvr)| srvr.lines().any(|line| line == WOULD_NOT_START));
        Obstacles {
            certificate_problem: texts().flat_map(certificate_problems).min().map(str::to_owned),
            undialable: Undialable::of(roll, texts()),
            unstartable: unstartable.map(|(id, _)| *id).collect(),
        }
    }

    /// Checks that these members can be stopped safely. The error gives the reason if not.
    pub fn may_stop(&self, roll: &Roll, ids: &[ServerId]) -> Result<(), String> {
        roll.has_quorum(&roll.view, ids)?;
        // With a certificate problem the existing connections still work, but a stop can cause an election, which needs
        // new ones. A member that does not answer at all may still be part of the quorum.
        if let Some(problem) = &self.certificate_problem
            && ids.iter().any(|id| roll.answers.get(id) != Some(&Answer::NotServing))
        {
            return Err(format!("the ensemble may not recover, because {problem}"));
        }
        if let Some(id) = ids.iter().find(|id| self.unstartable.contains(id)) {
            return Err(format!(
                "the ensemble would stay short of a member, because server {id} would not start again; run \
                 `ringkeeper check-config` on its zoo.cfg"
            ));
        }
        self.undialable.may_stop(roll, ids)
    }
}
