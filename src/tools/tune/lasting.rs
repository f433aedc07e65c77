//! Shell commands that make a change to the host at once, and again at each boot.
//!
//! Each change has a file of its own, so following a later report never overwrites an earlier change.

pub(super) const DROP_INS: &str = "/etc/systemd/system/ringkeeper.service.d";

fn file(path: &str, lines: &[&str], then: &[&str]) -> Vec<String> {
    let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let install = format!("umask 022 && mkdir -p {folder} && cat > {path} <<'END'");
    [&[&*install], lines, &["END"], then].concat().into_iter().map(str::to_owned).collect()
}

pub(super) fn sysctl(key: &str, value: u64) -> Vec<String> {
    let path = format!("/etc/sysctl.d/90-ringkeeper-{}.conf", key.rsplit('.').next().unwrap_or(key));
    file(&path, &[&format!("{key}={value}")], &[&format!("sysctl -p {path}")])
}

/// For a file in /sys that exists early in the boot.
pub(super) fn sysfs_value(name: &str, target: &str, value: &str) -> Vec<String> {
    let path = format!("/etc/tmpfiles.d/ringkeeper-{name}.conf");
    file(&path, &[&format!("w {target} - - - - {value}")], &[&format!("systemd-tmpfiles --create {path}")])
}

/// For each disk whose name matches one of the `patterns`, and that does not rotate.
pub(super) fn no_scheduler(patterns: &[String]) -> Vec<String> {
    let pattern = patterns.join("|");
    let rule = format!(
        r#"ACTION=="add|change", SUBSYSTEM=="block", KERNEL=="{pattern}", ATTR{{queue/rotational}}=="0", ATTR{{queue/scheduler}}="none""#
    );
    let matches = String::from_iter(patterns.iter().map(|it| format!(" --sysname-match='{it}'")));
    let trigger = format!("udevadm trigger --subsystem-match=block{matches}");
    file("/etc/udev/rules.d/90-ringkeeper-scheduler.rules", &[&rule], &["udevadm control --reload", &trigger])
}

/// Lines for the server's unit. They take effect at its next start.
pub(super) fn drop_in(name: &str, lines: &[&str]) -> Vec<String> {
    file(&format!("{DROP_INS}/{name}.conf"), &[&["[Service]"], lines].concat(), &["systemctl daemon-reload"])
}

/// For files that appear only once a driver is loaded, or a network card is up. A script must contain no quotes.
pub(super) fn at_boot(name: &str, scripts: &[String]) -> Vec<String> {
    let unit = format!("ringkeeper-{name}.service");
    let description = format!("Description=Tuning for ringkeeper: {name}");
    // With the prefix `-`, systemd logs a failed script and still runs the others.
    let commands =
        Vec::from_iter(scripts.iter().map(|it| format!("ExecStart=-/bin/sh -c '{}'", it.replace('$', "$$"))));
    let mut lines = vec!["[Unit]", &description, "Wants=network-online.target", "After=network-online.target"];
    lines.extend(["Before=ringkeeper.service", "[Service]", "Type=oneshot"]);
    lines.extend(commands.iter().map(String::as_str).chain(["[Install]", "WantedBy=multi-user.target"]));
    file(&format!("/etc/systemd/system/{unit}"), &lines, &[&format!("systemctl enable --now {unit}")])
}
