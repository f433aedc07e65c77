//! Compares the Kerberos files on disk with the copies that the server uses in their place.

use ringkeeper_config::Config;
use ringkeeper_sys::gssapi;

use super::drift::Differences;

pub(super) fn differences(config: &Config) -> Differences {
    let mut found = Vec::new();
    match gssapi::has_config_changed(&config.accepting_keytabs()) {
        Ok(false) => {}
        Ok(true) => found.push("the Kerberos configuration has changed, and waits for a reload".to_owned()),
        Err(why) => found.push(format!("{why}. The server keeps its earlier copy, but may not work after a restart")),
    }
    let count_without_keytabs = found.len();
    for keytab in config.keytabs() {
        found.extend(gssapi::check_keytab(keytab).err().map(|why| {
            format!("{}: {why}. The server keeps its earlier keys, but would not start again", keytab.file.display())
        }));
    }
    Differences { would_not_start: found.len() > count_without_keytabs, sentences: found }
}

/// At SIGHUP. A fault in these files does not keep other settings from being reloaded.
pub(super) fn refresh(config: &Config) {
    match gssapi::refresh_config(&config.accepting_keytabs()) {
        Ok(false) => {}
        Ok(true) => tracing::info!("the Kerberos configuration is reloaded"),
        Err(why) => tracing::error!(code = "RK6020", "SIGHUP: the server keeps its earlier copy of {why}"),
    }
}
