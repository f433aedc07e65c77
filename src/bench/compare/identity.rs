//! Describes a load by the options that shape it, so that a baseline's load can be repeated, and another refused.
//!
//! The servers, TLS, the login, `--cpu` and the warm-up are left out, because a user may want to compare them.

use clap::ValueEnum;
use ringkeeper_wire::base::{SplitMix64, duration};
use serde_json::{Map, Value, json};

use crate::applications::Application;
use crate::args::value_name;
use crate::mix::Mix;
use crate::mix::spec::Spec;
use crate::{BenchCommand, Run, Workload};

/// The values by the names of their flags. An option that is off, or has no effect on the load, has no entry. A new
/// option therefore leaves older baselines valid.
pub(super) type Identity = Map<String, Value>;

pub(super) fn of(args: &Run) -> Result<Identity, String> {
    let (requests, application) = (&args.requests, args.application.application);
    let has_targets = application.is_none() && args.mix.is_none();
    let file = args.mix.as_ref().filter(|_| args.keeper_bench.is_some());
    let outstanding = if application.is_some() { args.application.outstanding(args) } else { Some(args.outstanding()) };
    let Value::Object(mut identity) = json!({
        "workload": (application.is_none() && file.is_none()).then(|| value_name(args.workload)),
        "keeper-bench": file.map(checksum).transpose()?,
        "application": application.map(value_name),
        "scale": application.map(|_| args.application.scale()),
        "connections": args.connections(),
        "outstanding": outstanding,
        "threads": args.threads,
        "duration": (application != Some(Application::Cleanup)).then(|| format!("{}ms", args.duration().as_millis())),
        "rate": args.rate,
        "keys": has_targets.then_some(args.keys),
        "value-bytes": has_targets.then_some(args.value_bytes),
        "read-ratio": (has_targets && args.workload == Workload::Mixed).then_some(args.read_ratio),
        "children": (has_targets && args.workload == Workload::List).then_some(args.children),
        "zipfian": requests.zipfian.then_some(true),
        "linearizable": requests.linearizable.then_some(true),
        "extension": requests.extension.map(value_name),
        "beside": args.beside.map(value_name),
    }) else {
        unreachable!("the literal is an object")
    };
    identity.retain(|_, value| !value.is_null());
    Ok(identity)
}

/// Sets each option of `load` that the command line has not given. An error is the name of an invalid option.
pub(super) fn adopt(args: &mut BenchCommand, load: &Identity) -> Result<(), String> {
    fn choice<T: ValueEnum>(value: &Value) -> Option<T> {
        T::from_str(value.as_str()?, false).ok()
    }
    for (flag, value) in load {
        // Tools such as jq may rewrite 10 as 10.0.
        let count = || value.as_f64().filter(|it| it.fract() == 0.0 && *it >= 0.0).map(|it| it as usize);
        let is_valid = match flag.as_str() {
            _ if args.given.has(flag) => Some(()),
            "workload" => choice(value).map(|it| args.workload = it),
            "application" => choice(value).map(|it| args.application.application = Some(it)),
            "scale" => count().filter(|it| (1..=1000).contains(it)).map(|it| args.application.scale = Some(it as u16)),
            "connections" => count().map(|it| args.connections = Some(it)),
            "outstanding" => count().map(|it| args.outstanding = Some(it)),
            "threads" => count().map(|it| args.threads = it),
            "duration" => value.as_str().and_then(|it| duration::flag(it).ok()).map(|it| args.duration = Some(it)),
            "rate" => value.as_f64().map(|it| args.rate = Some(it)),
            "keys" => count().map(|it| args.keys = it),
            "value-bytes" => count().map(|it| args.value_bytes = it),
            "read-ratio" => value.as_f64().map(|it| args.read_ratio = it),
            "children" => count().map(|it| args.children = it),
            "zipfian" => value.as_bool().map(|it| args.requests.zipfian = it),
            "linearizable" => value.as_bool().map(|it| args.requests.linearizable = it),
            "extension" => choice(value).map(|it| args.requests.extension = Some(it)),
            "beside" => choice(value).map(|it| args.beside = Some(it)),
            // The file of `--keeper-bench` must be given again. The comparison of the loads asks for it.
            _ => Some(()),
        };
        is_valid.ok_or(flag)?;
    }
    Ok(())
}

/// A checksum of a mix's znodes and first requests. The file's comments and server addresses do not affect it.
fn checksum(spec: &Spec) -> Result<String, String> {
    const REQUESTS: i32 = 10_000;
    const BYTES_MAX: usize = 64 << 20;
    let (mix, mut sum) = (Mix::new(spec, "/bench", 1)?, crc32fast::Hasher::new());
    for znode in &mix.znodes {
        sum.update(znode.path.as_bytes());
        sum.update(&znode.data);
    }
    let (mut rng, mut state, mut requests) = (SplitMix64(1), mix.new_conn_state(0), Vec::new());
    for xid in 0..REQUESTS {
        if requests.len() < BYTES_MAX {
            mix.next(&mut rng, &mut state, xid, &mut requests);
        }
    }
    sum.update(&requests);
    Ok(format!("a mix with checksum {:08x}", sum.finalize()))
}

/// A phrase for each option that differs.
pub(super) fn differences(then: &Identity, now: &Identity) -> Vec<String> {
    let show = |value: Option<&Value>| match value {
        None | Some(Value::Null) => "unset".to_owned(),
        Some(Value::Bool(true)) => "set".to_owned(),
        Some(Value::String(text)) => text.clone(),
        // Tools such as jq rewrite 10.0 as 10.
        Some(other) => other.as_f64().map_or_else(|| other.to_string(), |number| number.to_string()),
    };
    let flags = then.keys().chain(now.keys().filter(|flag| !then.contains_key(*flag)));
    let shown = flags.map(|flag| (flag, show(then.get(flag)), show(now.get(flag))));
    shown
        .filter(|(_, then, now)| then != now)
        .map(|(flag, then, now)| format!("--{flag} was {then}, and is now {now}"))
        .collect()
}

/// The load in a few words, for a heading.
pub(super) fn title(args: &Run) -> String {
    let (connections, outstanding) = (args.connections(), args.outstanding());
    let title = match args.application.application {
        Some(application) => {
            format!("{} x {}: {connections} connections", value_name(application), args.application.scale())
        }
        None => format!("{}: {connections} connections x {outstanding} outstanding", args.workload_name()),
    };
    title + &args.rate.map(|rate| format!(", {rate}/s")).unwrap_or_default()
}

/// As [`title`], from a saved load.
pub(super) fn title_of_saved(load: &Identity) -> String {
    let name = ["application", "workload", "keeper-bench"].iter().find_map(|flag| load.get(*flag)?.as_str());
    let connections = load.get("connections").and_then(Value::as_f64).unwrap_or_default();
    format!("{}: {connections} connections", name.unwrap_or("a load").replace(char::is_control, " "))
}
