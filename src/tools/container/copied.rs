//! Detects a volume that was copied from another StatefulSet: its stored member list names other pods.
//! Those pods may be in production, so the server must not connect to them. `ringkeeper detach` resets the list.

use std::fs;
use std::path::Path;

use crate::error::Outcome;
use crate::operate::{self, DetachArgs};
use ringkeeper_config::environment::Written;
use ringkeeper_config::{properties, rewrite, value_in};
use ringkeeper_sys::outln;
use ringkeeper_zab::Member;

use super::layout::Layout;
use super::{environment, write};

/// If the volume is a copy, returns one of its stored `server.N` lines, for the error message. `generated` is the
/// configuration generated from the environment variables.
///
/// The volume is a copy if no stored member belongs to the StatefulSet in `ZOO_SERVERS`. Outside a StatefulSet nothing
/// is checked, because that variable may simply be out of date after a reconfig.
pub(super) fn foreign_member(zoo_cfg: &Path, generated: &Written) -> Option<String> {
    // This variable maps a pod's ordinal to a server id, so it indicates a StatefulSet.
    std::env::var_os("RINGKEEPER_FIRST_ID")?;
    let stored = members(&fs::read(value_in(&fs::read(zoo_cfg).ok()?, "dynamicConfigFile")?).ok()?);
    let configured = members(&generated.zoo_cfg(b""));
    // A wildcard address could stand for any pod, so it counts as a match.
    let is_in_stateful_set =
        |old: &Member| configured.iter().any(|new| new.has_wildcard() || differ_only_in_ordinal(old, new));
    stored.first().filter(|_| !configured.is_empty() && !stored.iter().any(is_in_stateful_set)).map(Member::to_text)
}

/// Whether the addresses differ at most in the pod's ordinal.
fn differ_only_in_ordinal(one: &Member, other: &Member) -> bool {
    let [one, other] = [one, other].map(|member| {
        let mut address = member.addresses[0].clone();
        let (pod, domain) = address.host.split_once('.').unwrap_or((&address.host, ""));
        address.host = format!("{}.{domain}", pod.trim_end_matches(|it: char| it.is_ascii_digit()));
        address
    });
    one == other
}

fn members(file: &[u8]) -> Vec<Member> {
    let lines = properties::parse(file).unwrap_or_default().into_iter().filter(|it| it.key.starts_with("server."));
    lines.flat_map(|it| Member::parse(&format!("{}={}", it.key, it.value))).collect()
}

/// `ringkeeper detach`, which removes the record of which ensemble the data belongs to. On a copied volume, it also
/// drops the stored member list and `zoo.cfg.key`, a secret that the original members share.
pub fn detach(args: &DetachArgs) -> Outcome {
    // A file error has exit code 3 only when the container starts.
    detach_and_rewrite(args).map_err(|error| error.with_exit_code(1))
}

fn detach_and_rewrite(args: &DetachArgs) -> Outcome {
    let zoo_cfg = &args.zoo_cfg;
    let Some(generated) = generated_config_for(zoo_cfg).filter(|it| foreign_member(zoo_cfg, it).is_some()) else {
        return operate::detach(args);
    };
    // The container polls zoo.cfg, and starts its server as soon as the old members are gone from it.
    // So work with a temporary file, and replace zoo.cfg last.
    let new_zoo_cfg = rewrite::beside(zoo_cfg, "detached");
    write(&new_zoo_cfg, &generated.zoo_cfg(b""), 0o600)?;
    let folder =
        value_in(&generated.zoo_cfg(b""), "dataDir").map(|dir| Path::new(&dir).join(ringkeeper_sys::layout::OURS));
    // A volume without ringkeeper's data has nothing to detach.
    if folder.is_none_or(|it| it.exists()) {
        operate::detach(&DetachArgs { zoo_cfg: new_zoo_cfg.clone() })?;
    }
    let failed = |error| super::file_error(zoo_cfg, &error);
    for file in [rewrite::next_file(zoo_cfg), rewrite::beside(zoo_cfg, "key")].iter().filter(|it| it.exists()) {
        fs::remove_file(file).map_err(failed)?;
    }
    ringkeeper_sys::durable::rename(&new_zoo_cfg, zoo_cfg).map_err(failed)?;
    outln!("The member list now comes from ZOO_SERVERS.");
    Ok(())
}

/// The configuration that the variables describe, if `zoo_cfg` is the file that this container generates.
fn generated_config_for(zoo_cfg: &Path) -> Option<Written> {
    let variables = &mut environment();
    let layout = Layout::find(variables).ok()?.ok().filter(|it| it.zoo_cfg() == zoo_cfg)?;
    let Layout::Written(places, _) = layout else { return None };
    Written::of(variables, &places).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_name_namespace_or_port_is_another_set() {
        let all = members(b"server.1=zk-0.zk.a:1:2\nserver.2=zk-14.zk.a:1:2\nserver.3=zk2-0.zk.a:1:2\nserver.4=zk-0.zk.b:1:2\nserver.5=zk-0.zk.a:1:3");
        assert_eq!(
            Vec::from_iter(all.iter().map(|it| differ_only_in_ordinal(&all[0], it))),
            [true, true, false, false, false]
        );
    }
}
