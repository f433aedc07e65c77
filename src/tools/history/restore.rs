//! Resets a subtree of a running ensemble to a given state, for `undo --to` and `backup restore --path`.
//!
//! It reads the subtree, shows the difference, asks for confirmation, checks that nothing has changed, and writes.
//! It needs only ZooKeeper's protocol. Paths include the chroot.

use std::rc::Rc;

use ringkeeper_client::{Client, Error, Options};
use ringkeeper_history::answers::Znode;
use ringkeeper_history::undo::{Plan, Reason, Subtree, is_system, plan, quoted, upwards};
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_wire::base::ErrorCode;

use super::apply::{self, Conflicts};
use super::preview;
use super::source::unchanged;
use crate::ensemble::{Ensemble, check_same_ensemble};
use crate::error::{CommandError, Explain, Kind, Outcome};
use crate::operate::comma_separated;
use crate::output::note;
use crate::text::plural;
use crate::znodes::batch;
use crate::znodes::context::{CommonFlags, Context};
use crate::znodes::paths::within;
use crate::znodes::walk::{Visit, Walk, WalkOptions};

pub(crate) struct RestoreFlags {
    pub yes: bool,
    pub dry_run: bool,
    pub only_missing: bool,
}

/// Resets the subtree at `path` to `znodes`, and prints any failure. `znodes` should also contain the ancestors of
/// `path`. An ancestor is restored only if it no longer exists.
///
/// `is_server_named` means that the user has set `--server`, instead of relying on its default.
pub(crate) fn restore_subtree(
    ensemble: &Ensemble,
    is_server_named: bool,
    path: &str,
    mut znodes: Vec<Znode>,
    RestoreFlags { yes, dry_run, only_missing }: RestoreFlags,
) -> Outcome {
    let context =
        Context::with(ensemble.options.clone(), None, CommonFlags { output: None, json: false, yes, dry_run });
    check_path(path).and_then(|()| Target::connect(&context, path.to_owned())).and_then(|target| {
        let target = Target { only_missing, ..target };
        let provenance = check_ensemble(&target.client, ensemble, is_server_named)?;
        note(&format!("Into {}:", target.name(provenance.as_ref())));
        let current_state = target.read()?;
        znodes.retain(|it| within(path, &it.path).is_some() || current_state.missing_parents.contains(&it.path));
        let words = std::env::args_os().skip(1).map(|word| format!(" {}", quoted(&word.to_string_lossy())));
        let mut done =
            target.reset_to(znodes[..].into(), &current_state, &format!("ringkeeper{}", String::from_iter(words)))?;
        // With `--only-missing`, a znode that another client has already created again is skipped, with a message. The
        // user asked for exactly that, so it does not count as a failure.
        done.left_out.retain(|_, why| *why != Reason::Recreated);
        check_all_restored(&done)
    })
}

/// Guards against restoring into the wrong ensemble. If `--admin` names a serving member, the session must be with that
/// member's ensemble. The restore itself needs no admin port.
fn check_ensemble(client: &Client, ensemble: &Ensemble, is_server_named: bool) -> Outcome<Option<Provenance>> {
    let serving = ensemble.choose().and_then(|admin| {
        match ensemble.identity_at(&admin).map_err(|error| error.to_string())?.not_ready_reason {
            Some(why) => Err(format!("the member at {admin} does not serve: {why}")),
            None => Ok(admin),
        }
    });
    // The outer error means that no serving member was found, and the inner error that the ensemble check failed.
    match serving.map(|admin| check_same_ensemble(client, &admin)) {
        Ok(Ok(provenance)) => return Ok(Some(provenance)),
        // Without `--admin`, the port may belong to an unrelated server, so a failure proves nothing.
        _ if ensemble.is_guess() => {}
        Ok(Err(why)) => return Err(unchanged("RK8020", why)),
        Err(why) if is_server_named => note(&format!("Only --server determines the target ensemble, because {why}.")),
        Err(why) => {
            return Err(unchanged("RK8020", CommandError::from(why).hint("name the ensemble with --server")));
        }
    }
    Ok(None)
}

pub(super) fn check_path(path: &str) -> Outcome {
    match is_system(path) {
        true => {
            Err(Kind::Usage.because(format!("{path} cannot be brought back: the servers manage /zookeeper themselves")))
        }
        false => Ok(()),
    }
}

#[derive(Default)]
pub(super) struct CurrentSubtree {
    znodes: Vec<Znode>,
    /// The roots of the subtrees that this user may not read.
    hidden: Vec<String>,
    /// The subtree's ancestors that do not exist, the nearest first.
    pub missing_parents: Vec<String>,
}

impl CurrentSubtree {
    pub(super) fn subtree(&self) -> Subtree<'_> {
        Subtree { znodes: &self.znodes, hidden: &self.hidden }
    }
}

/// The subtree to reset, and the session that writes to it.
pub(super) struct Target<'a> {
    pub context: &'a Context,
    /// A session without a chroot, because the chroot znode itself may have been deleted.
    pub client: Rc<Client>,
    pub path: String,
    /// 0: the znode alone. `None`: all below it.
    pub depth: Option<u32>,
    pub only_missing: bool,
}

impl<'a> Target<'a> {
    pub(super) fn connect(context: &'a Context, path: String) -> Outcome<Target<'a>> {
        let client = Rc::new(Client::connect_in_order(&Options { chroot: String::new(), ..context.options.clone() })?);
        Ok(Target { context, client, path, depth: None, only_missing: false })
    }

    pub(super) fn name(&self, ensemble: Option<&Provenance>) -> String {
        format!("{} at {}", ensemble.cloned().unwrap_or_default(), comma_separated(&self.context.options.servers))
    }

    pub(super) fn read(&self) -> Outcome<CurrentSubtree> {
        // The member that supplied the history may be ahead of this session's member.
        self.client.sync("/").wait()?;
        let mut current = CurrentSubtree::default();
        self.read_into(&mut current, &self.path, self.depth)?;
        for parent in upwards(&self.path).skip(1) {
            match self.client.stat(parent, false).wait() {
                Err(Error::Refused(ErrorCode::NoNode)) => current.missing_parents.push(parent.to_owned()),
                Ok(_) | Err(Error::Refused(ErrorCode::NoAuth)) => break,
                Err(error) => return Err(error).about(parent),
            }
        }
        Ok(current)
    }

    pub(super) fn read_into(&self, current: &mut CurrentSubtree, top: &str, depth: Option<u32>) -> Outcome {
        let options = WalkOptions {
            depth: depth.map(|it| it as usize),
            data: true,
            acl: true,
            skips_system: true,
            by_path: false,
        };
        let mut walk = Walk::new(&self.client, top, options);
        for visit in walk.by_ref() {
            match visit {
                Ok(Visit { path, data, acl, stat, .. }) => {
                    let (value, stored_owner) = (data.map(Into::into), stat.ephemeral_owner.0);
                    current.znodes.push(Znode { path, value, acl, stat, stored_owner });
                }
                // The walk collects unreadable paths in `denied`. A missing root just means that the subtree is empty.
                Err(failure) if failure.is(Kind::Denied) => {}
                Err(failure) if failure.is(Kind::NoNode) => {}
                Err(failure) => return Err(failure),
            }
        }
        current.hidden.append(&mut walk.denied);
        Ok(())
    }

    /// Shows the plan, asks for confirmation, and writes. Returns the plan, including the znodes that were skipped.
    /// `finish` is the command that resets the subtree to the same state.
    pub(super) fn reset_to(
        &self,
        past_state: Subtree<'_>,
        current_state: &CurrentSubtree,
        finish: &str,
    ) -> Outcome<Plan> {
        let mut previewed = plan(past_state, current_state.subtree());
        if self.only_missing {
            // Warn of znodes that were created again, but empty or with a wider ACL. This mode does not repair them.
            previewed.name_recreated();
        }
        let mut previewed = if self.only_missing { previewed.only_missing() } else { previewed };
        if !past_state.znodes.is_empty() {
            self.check_parents(&current_state.missing_parents, |parent| {
                past_state.znodes.iter().any(|it| it.path == parent)
            })?;
        }
        preview::show(self.context, &previewed, self.context.flags.dry_run)?;
        if !previewed.differences.is_empty() {
            let mut steps = apply::steps(&self.client, &previewed)?;
            let effect = format!("To do: {}, in {}.", previewed.summary(), plural(apply::count(&steps), "transaction"));
            if self.context.flags.dry_run {
                note(&effect);
                return Ok(previewed);
            }
            apply::check(&self.client, &previewed, &mut steps)?;
            self.context.confirm(|| effect)?;
            // Read the subtree again, and make sure that the plan is still the one that the user confirmed. The version
            // checks of the writes would miss a new child, a new ACL, and a znode that was deleted and created again.
            if !self.only_missing && plan(past_state, self.read()?.subtree()).fingerprint() != previewed.fingerprint() {
                let path = self.context.options.client_path(&self.path);
                let error = unchanged("RK8021", format!("{path} has changed since the difference was shown"));
                return Err(Kind::Conflict.because(error.hint("run the command again, or add --only-missing")));
            }
            let conflicts = if self.only_missing { Conflicts::SkipExisting } else { Conflicts::Stop };
            for path in batch::finishing(finish, || apply::write(&self.client, &previewed, steps, conflicts))? {
                note(&format!("Left out: {path}: somebody else has just created it."));
                previewed.left_out.insert(path, Reason::Recreated);
            }
            note(&format!("Done: {}.", previewed.summary()));
        }
        Ok(previewed)
    }

    /// Fails unless every missing parent can be restored. Inventing a parent would mean giving it an open ACL.
    pub(super) fn check_parents(&self, missing: &[String], is_known: impl Fn(&str) -> bool) -> Outcome {
        for parent in missing {
            if within(&self.context.options.server_path("/"), parent).is_none() {
                return Err(Kind::NoNode.because(format!(
                    "the parent {parent} is gone, and lies above the chroot in --server; remove the chroot, and \
                     give the path {}; nothing was changed",
                    self.path
                )));
            }
            if !is_known(parent) {
                return Err(Kind::NoNode.because(format!(
                    "the parent {parent} is gone, and you may not read its history; create it first; nothing was changed"
                )));
            }
            let parent = self.context.options.client_path(parent);
            note(&format!("The parent {parent} is gone, too. It comes back without its other children."));
        }
        Ok(())
    }
}

/// Fails if a persistent znode was skipped, and so may still differ from the wanted state.
pub(super) fn check_all_restored(plan: &Plan) -> Outcome {
    match plan.left_out.values().filter(|why| why.leaves_a_gap()).count() {
        0 => Ok(()),
        count => {
            Err(Kind::Other.because(format!("{} could not be brought back", plural(count, "path"))).with_code("RK8023"))
        }
    }
}
