//! The models of the rules in `zab/sessions.md`. Stateright visits every state within their bounds.
//!
//! With all its rules, a model must satisfy every property. With any one rule removed, it must violate a named property.
//! `RINGKEEPER_LARGE_MODELS=1` raises the bounds; `--nocapture` shows the state counts and the counterexamples.

mod belief;
mod bound;
mod early_commit;
mod eviction;
mod hand_over;
mod live_client;
mod order;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model};

fn is_large() -> bool {
    std::env::var_os("RINGKEEPER_LARGE_MODELS").is_some()
}

/// No `always` property has a counterexample, and each `sometimes` property has an example.
pub(crate) fn must_hold<M>(model: M)
where
    M: Model<State: Clone + Debug + Hash + PartialEq + Send + Sync, Action: Clone + Debug + PartialEq>,
    M: Debug + Send + Sync + 'static,
{
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{:?}: {} states", checker.model(), checker.unique_state_count());
    checker.assert_properties();
}

pub(crate) fn must_break<M>(model: M, promise: &'static str)
where
    M: Model<State: Clone + Debug + Hash + PartialEq + Send + Sync, Action: Clone + Debug + PartialEq>,
    M: Debug + Send + Sync + 'static,
{
    let checker = model.checker().finish_when(HasDiscoveries::AnyOf([promise].into())).spawn_bfs().join();
    let path = checker.discovery(promise).unwrap_or_else(|| panic!("{:?} keeps \"{promise}\"", checker.model()));
    println!("{:?} breaks \"{promise}\": {:?}", checker.model(), path.into_actions());
}
