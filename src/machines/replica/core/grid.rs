//! Tests every event (column) in every [`LineageState`] (row) against a table of the expected next states.
//!
//! The states describe how a server replaces its data. It starts with memory and disk the `Same`, and may be `Reading`
//! the disk again. New data is first `Unwritten`. `publish` starts `Writing` its snapshot, whose rename is requested
//! (`Naming`) and then done (`Named`).
//!
//! The other events are:
//! - `read`: a reload from disk is requested. `restored`: the disk's state is installed in memory.
//! - `replaced`: a state that the disk lacks is installed in memory.
//! - `named`, `failed`: the snapshot was renamed, or could not be written.
//! - `landed`: the new journal's first batch is durable.
//! - `role_over`: the leader that sent the data has gone.
//!
//! In the table, `=` means no change, `!` means a panic, and `stop` means that the server stops.

use ringkeeper_state::journal::{DiskEffect, DiskNews};
use ringkeeper_wire::base::assert_grid;

use super::{Core, LineageState};
use crate::replica::recovery::State;
use crate::replica::tests::{at, booted};
use crate::replica::{Effects, Reload};

const GRID: &str =
    "            read        restored    replaced    publish     named       failed      landed      role_over
Same        Reading     =           Unwritten   !           =           =           =           =
Reading     !           Same        Unwritten   !           =           =           =           =
Unwritten   Reading     Same        =           Writing     =           =           =           =
Writing     !           !           !           !           Named       stop        =           Unwritten
Naming      !           !           !           !           Named       stop        =           =
Named       !           !           !           !           =           stop        Same        =
";

#[test]
fn the_grid_is_as_printed() {
    assert_grid(GRID, outcome);
}

/// Also returns the server's pending disk effects.
fn core_in_state(state_name: &str) -> (Core, Effects) {
    let booted = booted(None, 0);
    let (mut core, mut out) = (booted.replica.core, booted.effects);
    run_disk_effects(&mut core, &mut out, |_| true);
    match state_name {
        "Reading" => core.request_reload(Reload::All, &mut out),
        "Unwritten" | "Writing" | "Naming" | "Named" => core.replace(state(&core), &mut out),
        _ => {}
    }
    if let "Writing" | "Naming" | "Named" = state_name {
        core.disk().replace_on_disk(0, at(0), &mut out);
    }
    if let "Naming" | "Named" = state_name {
        run_disk_effects(&mut core, &mut out, |effect| !matches!(effect, DiskEffect::SnapshotClose { .. }));
    }
    if state_name == "Named" {
        core.storage.on_snapshot_renamed(core.zxids.proposed);
    }
    assert_eq!(name(&core), state_name);
    (core, out)
}

/// Carries out the disk effects that `is_wanted` accepts, until there are none.
fn run_disk_effects(core: &mut Core, out: &mut Effects, is_wanted: fn(&DiskEffect) -> bool) {
    while !out.disk.is_empty() {
        for effect in std::mem::take(&mut out.disk).into_iter().filter(is_wanted) {
            effect.done().into_iter().for_each(|event| core.on_disk(event, at(0), out));
        }
    }
}

fn state(core: &Core) -> State {
    State::empty(core.tree.rules())
}

fn outcome(state_name: &str, event: &str) -> String {
    let (mut core, mut out) = core_in_state(state_name);
    // A forbidden event is a panic.
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| apply_event(&mut core, event, &mut out)));
    match name(&core) {
        _ if result.is_err() => "!",
        _ if out.halt.is_some() => "stop",
        after if after == state_name => "=",
        after => after,
    }
    .to_owned()
}

fn apply_event(core: &mut Core, event: &str, out: &mut Effects) {
    let last = core.zxids.proposed;
    match event {
        "read" => core.request_reload(Reload::All, out),
        "restored" => core.restore(state(core), out),
        "replaced" => core.replace(state(core), out),
        "publish" => core.disk().replace_on_disk(0, at(0), out),
        "named" => core.storage.on_snapshot_renamed(last),
        "failed" => core.on_disk(DiskNews::SnapshotFailed(last, "no space".into()), at(0), out),
        "landed" => _ = core.storage.finish_replacement(out),
        _ => core.disk().cancel_replacement(out),
    }
}

/// The state's name in the grid.
fn name(core: &Core) -> &'static str {
    match &core.storage.lineage {
        LineageState::Same => "Same",
        LineageState::Reading => "Reading",
        LineageState::Unwritten => "Unwritten",
        LineageState::Writing(_) if core.storage.snapshots.is_renaming() => "Naming",
        LineageState::Writing(_) => "Writing",
        LineageState::Named(_) => "Named",
    }
}
