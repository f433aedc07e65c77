//! When the journal needs another disk, and the complete steps that move it there under the packaged unit.

use std::path::Path;
use std::time::Duration;

use ringkeeper_config::Config;
use ringkeeper_sys::layout::OURS;

use super::fragment::Fragment;
use super::host::Host;
use super::lasting::DROP_INS;
use super::sync::Latency;

const SLOW_SYNC: Duration = Duration::from_millis(10);
const PACKAGED_ZOO_CFG: &str = "/etc/ringkeeper/zoo.cfg";

pub(super) struct Journal<'a> {
    /// The present `dataLogDir`.
    pub dir: &'a str,
    /// `None` means the package's default, here and in `user`.
    pub zoo_cfg: Option<&'a Path>,
    pub user: Option<&'a str>,
    /// What `ok-to-stop` calls the server. `None` if it is standalone.
    pub member: Option<&'a str>,
}

/// Returns whether this host's journal should move.
pub(super) fn advise(text: &mut Fragment, host: &Host, config: &Config, latency: Option<&Latency>) -> bool {
    let why = if latency.is_some_and(|it| it.is_in_memory) {
        "The journal is on a file system in memory: a power failure loses acknowledged writes. Put dataLogDir on a disk."
    } else if host.snapshots_share_journal_disk {
        "Snapshots share the journal's disk, and delay its syncs. Give dataLogDir a disk of its own."
    } else if latency.is_some_and(|it| it.p99 > SLOW_SYNC) {
        "Every write waits for a sync, and one in a hundred takes more than 10 ms. Put dataLogDir on a faster disk."
    } else {
        return false;
    };
    text.paragraph(why);
    if host.zoo_cfg.is_none() {
        text.sentence("For the steps, run this command with the server's zoo.cfg.");
        return true;
    }
    let dir = &config.journal.data_log_dir;
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.clone());
    let id = config.ensemble.as_ref().map(|it| it.own.id.to_string());
    // systemd shows no user for a unit that runs as root.
    let user = host.unit.get("User").map(|user| if user.is_empty() { "root" } else { user });
    steps(
        text,
        &Journal { dir: &dir.to_string_lossy(), zoo_cfg: host.zoo_cfg.as_deref(), user, member: id.as_deref() },
    );
    true
}

pub(super) fn steps(text: &mut Fragment, journal: &Journal<'_>) {
    let usual = "/var/lib/ringkeeper-log";
    let new = if Path::new(journal.dir).starts_with(usual) { "/var/lib/ringkeeper-journal" } else { usual };
    let (old, user) = (quoted(journal.dir), quoted(journal.user.unwrap_or("ringkeeper")));
    let zoo_cfg = journal.zoo_cfg.map_or(PACKAGED_ZOO_CFG.into(), |file| quoted(&file.to_string_lossy()));
    text.sentence(format!("Mount the new disk at {new}, and add it to /etc/fstab."));
    text.sentence("Then run these commands as root. They assume the packaged unit, and let it write to the new disk.");
    // Chained, so that a pasted block ends at its first failure, and never moves the files of a running server.
    text.step(format!("install -d -m 700 -o {user} {new} {new}/{OURS} &&"));
    text.step(format!("mkdir -p {DROP_INS} &&"));
    text.step(format!(
        "printf '%s\\n' '[Unit]' RequiresMountsFor={new} '[Service]' ReadWritePaths={new} >{DROP_INS}/journal.conf &&"
    ));
    text.step("systemctl daemon-reload &&");
    let ask = journal.member.map(|id| format!("ringkeeper ok-to-stop {} --wait && ", quoted(id))).unwrap_or_default();

    // Between two disks, `mv` would delete the old files while the new ones are only in the page cache.
    text.step(format!("{ask}systemctl stop ringkeeper && cp -a {old}/{OURS}/journal.* {new}/{OURS}/ &&"));
    text.step(format!("sync -f {new} && printf '\\ndataLogDir=%s\\n' {new} >>{zoo_cfg} &&"));
    text.step(format!("sync -f {zoo_cfg} {DROP_INS} && rm {old}/{OURS}/journal.* && systemctl start ringkeeper"));
}

fn quoted(word: &str) -> String {
    // The only character that cannot be quoted is NUL.
    shlex::try_quote(&word.replace('\0', "")).map(String::from).unwrap_or_default()
}
