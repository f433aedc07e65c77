//! Builds the new contents of zoo.cfg and the dynamic file after a reconfig (parity CF-89 to CF-91; disk formats 6).
//!
//! Apache rewrites zoo.cfg without comments and in any order. ringkeeper keeps every unrelated line as it is.

use std::path::{Path, PathBuf};

use ringkeeper_zab::Lists;
use ringkeeper_zab::View;

use super::properties;

/// The key that holds this server's server.N line while the member list omits it. The server needs that line to
/// restart.
pub(crate) const OWN_LINE: &str = "ringkeeper.ownLine";

/// Set when a reconfig replaces 0.0.0.0 in this server's own line by a host, so that it keeps listening on all
/// addresses.
pub(crate) const LISTEN_ON_ALL_IPS_KEY: &str = "quorumListenOnAllIPs";

/// The settings that a port in this server's own line replaces.
pub(crate) const PLAIN_PORT_KEYS: [&str; 2] = ["clientPort", "clientPortAddress"];
pub(crate) const TLS_PORT_KEYS: [&str; 2] = ["secureClientPort", "secureClientPortAddress"];

/// Adds `quorumListenOnAllIPs=true` to `before`, the contents of zoo.cfg.
pub fn listening_everywhere(before: &[u8]) -> Vec<u8> {
    properties::replace_settings(before, |key| key == LISTEN_ON_ALL_IPS_KEY, &[(LISTEN_ON_ALL_IPS_KEY, "true")])
}

/// The file beside zoo.cfg whose name ends with `suffix`.
pub fn beside(zoo_cfg: &Path, suffix: &str) -> PathBuf {
    zoo_cfg.with_added_extension(suffix)
}

/// The file of a member list that is proposed but not yet committed.
pub fn next_file(zoo_cfg: &Path) -> PathBuf {
    beside(zoo_cfg, "dynamic.next")
}

/// Name and content of the dynamic file. The version is in its name.
pub fn dynamic_file(zoo_cfg: &Path, view: &View) -> (PathBuf, String) {
    let text = view.to_text();
    let mut lines: Vec<&str> = text.lines().filter(|line| !line.starts_with("version=")).collect();
    lines.sort_unstable();
    (beside(zoo_cfg, &format!("dynamic.{:x}", view.version)), lines.join("\n"))
}

/// Whether a key of zoo.cfg says who the members are.
pub fn names_members(key: &str) -> bool {
    ["server.", "group", "weight"].iter().any(|prefix| key.starts_with(prefix))
        || ["dynamicConfigFile", "peerType", OWN_LINE].contains(&key)
}

/// Returns the new zoo.cfg, given its old contents `before`. Sets `dynamicConfigFile` to `dynamic`, and removes the
/// member lines. Also removes each client port that this server's own server.N line (`lists.own`) has.
pub fn static_file(before: &[u8], dynamic: &Path, lists: &Lists) -> Vec<u8> {
    let is_replaced = |key: &str| {
        names_members(key)
            || lists.own.client.is_some() && PLAIN_PORT_KEYS.contains(&key)
            || lists.own.secure_client.is_some() && TLS_PORT_KEYS.contains(&key)
    };
    let (own, dynamic) = (lists.own.to_text(), dynamic.to_string_lossy());
    let mut settings = vec![("dynamicConfigFile", &*dynamic)];
    if !lists.views.active.members.contains_key(&lists.own.id) {
        settings.insert(0, (OWN_LINE, &own));
    }
    properties::replace_settings(before, is_replaced, &settings)
}

#[cfg(test)]
mod tests {
    use ringkeeper_zab::Member;

    use super::*;

    #[test]
    fn only_what_the_list_says_leaves_zoo_cfg() {
        let view = View::parse("server.2=b:1:2\nversion=1a").unwrap();
        let (dynamic, text) = dynamic_file(Path::new("/\u{e9}/zoo.cfg"), &view);
        assert_eq!(text, "server.2=b:1:2:participant");
        let lists = Lists { views: view.into(), own: Member::parse("server.1=a:1:2;9").unwrap() };
        let before = b"# ours\r\nserver.1=a:\\\n  1:2\nclientPort=9\n\nclientPortListenBacklog=5";
        let after = static_file(before, &dynamic, &lists);
        assert_eq!(
            String::from_utf8_lossy(&after),
            "# ours\n\nclientPortListenBacklog=5\nringkeeper.ownLine=server.1=a:1:2:participant;0.0.0.0:9\n\
             dynamicConfigFile=/\\u00e9/zoo.cfg.dynamic.1a\n"
        );
        assert_eq!(static_file(&after, &dynamic, &lists), after);
    }

    #[test]
    fn a_port_in_the_own_line_replaces_only_its_own_settings() {
        let (plain, tls) = ("clientPort=8\nclientPortAddress=a\n", "secureClientPort=9\nsecureClientPortAddress=a\n");
        for (end, kept) in [(";8", tls), (";;9", plain), (";8;9", "")] {
            let line = format!("server.1=a:1:2{end}");
            let lists = Lists { views: View::parse(&line).unwrap().into(), own: Member::parse(&line).unwrap() };
            let after = static_file(format!("{plain}{tls}").as_bytes(), Path::new("d"), &lists);
            assert_eq!(String::from_utf8_lossy(&after), format!("{kept}dynamicConfigFile=d\n"));
        }
    }
}
