//! `check-config`: what a server would make of a configuration on this machine, without starting one.

use std::fmt::Write;

use ringkeeper::config::{Config, ConfigError, LIVE_KEYS, Placement, placement};
use ringkeeper::runtime::{KerberosAcceptor, Ways, check_directories};
use ringkeeper::tls::Context;

/// The CPUs this process may use. Errors: the kernel's, which only a broken sandbox gives.
pub fn affinity_mask() -> std::io::Result<Vec<usize>> {
    let set = rustix::thread::sched_getaffinity(None)?;
    Ok((0..rustix::thread::CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).collect())
}

/// The report, and whether a server would start.
pub fn report(config: &Config, mask: &[usize]) -> (String, bool) {
    let mut text = String::new();
    let mut line = |args: std::fmt::Arguments<'_>| writeln!(text, "{args}").expect("writing to a string");
    for setting in &config.effective {
        let place = setting.place.as_ref().map_or("default".to_owned(), |place| place.to_string());
        line(format_args!("{}={}  # {place}: {}", setting.key, setting.value, setting.doc));
    }
    line(format_args!("# taken on SIGHUP, without a restart: {}", LIVE_KEYS.join(" ")));
    let placed = placement(mask, &config.cores);
    match &placed {
        Ok(placed) => placed_lines(placed).into_iter().for_each(|core| line(format_args!("# {core}"))),
        Err(error) => line(format_args!("# error: {error}")),
    }
    let ways = Ways::rehearse(config.cores.engine);
    match &ways {
        Ok(ways) => {
            line(format_args!("# {ways}"));
            ways.advice().into_iter().for_each(|advice| line(format_args!("# {advice}")));
        }
        Err(error) => line(format_args!("# error: {error}")),
    }
    let secure = &config.client.secure;
    let mut has_keys = true;
    let https = config.http.admin.iter().chain(&config.http.metrics).filter_map(|port| port.tls.as_ref());
    for tls in secure.is_on().then_some(&secure.tls).into_iter().chain(config.members_tls()).chain(https) {
        match Context::open(tls, &|path| std::fs::read(path)) {
            Ok(keys) => {
                keys.served.lines(super::seconds_now()).iter().for_each(|(_, what)| line(format_args!("# {what}")));
            }
            Err(error) => {
                has_keys = false;
                line(format_args!("# error: {error}"));
            }
        }
    }
    let mut keytabs = Vec::new();
    if let Some(login) = &config.auth.login {
        line(format_args!("# {}", login.line()));
        keytabs.extend(login.mechanism.keytab());
    }
    if let Some(guard) = &config.quorum.guard {
        line(format_args!("# {}", guard.line()));
        keytabs.extend(guard.keytabs());
    }
    for error in keytabs.into_iter().filter_map(|keytab| KerberosAcceptor::open(keytab).err()) {
        has_keys = false;
        line(format_args!("# error: {error}"));
    }
    let missing = check_directories(config).err();
    missing.iter().for_each(|error| line(format_args!("# error: {error}")));
    config.warnings.iter().for_each(|notice| line(format_args!("# {:?}: {notice}", notice.level)));
    config.out_of_reach().iter().for_each(|warning| line(format_args!("# Warning: {warning} [RK3008]")));
    config.refusals.iter().for_each(|refusal: &ConfigError| line(format_args!("# refused: {refusal}")));
    let starts = placed.is_ok() && ways.is_ok() && has_keys && missing.is_none() && config.refusals.is_empty();
    line(format_args!("# {}", if starts { "a server would start" } else { "a server would not start" }));
    (text, starts)
}

/// One line for each executor.
pub fn placed_lines(placed: &Placement) -> Vec<String> {
    let describe = |(index, core): (usize, &ringkeeper::config::Core)| {
        let work = match (core.replica, core.shard) {
            (true, Some(shard)) => format!("replication and shard {shard}"),
            (true, None) => "replication".to_owned(),
            (false, Some(shard)) => format!("shard {shard}"),
            (false, None) => "nothing".to_owned(),
        };
        let cpu = core.cpu.map_or("any CPU".to_owned(), |cpu| format!("CPU {cpu}"));
        format!("executor {index} on {cpu}: {work}")
    };
    placed.cores.iter().enumerate().map(describe).collect()
}
