//! Determines this server's id and its ensemble from `myid`, the server.N lines and the dynamic configuration files.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ringkeeper_wire::base::{PeerAddress, saved};
use ringkeeper_zab::{View, Views};

use super::assemble::{Outside, place_of, whole_file};
use super::draft::{Draft, Setting};
use super::error::{ConfigError, ConfigErrorKind, NoticeLevel, Place};
use super::gather::{entries, read, unreadable};
use super::kept_lists::{self, KeptLists};
use super::{EnsembleConfig, Role, ensemble, rewrite, value};

/// Returns the errors of all invalid lines. If every line is valid, returns the first error of the list as a whole.
pub(super) fn resolve(draft: &mut Draft, outside: &dyn Outside) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    let version = gather_members(draft, outside, &mut errors).map_err(|error| errors.push(error));
    if draft.config.journal.data_dir.as_os_str().is_empty() {
        return errors;
    }
    match my_id(&draft.config.journal.data_dir, outside) {
        Ok(id) => draft.config.server_id = id,
        // A standalone server needs no id, so it may have an unreadable myid.
        Err(error) if error.kind == ConfigErrorKind::Unreadable && draft.members.members.is_empty() => {}
        Err(error) => errors.push(error),
    }
    if let (Ok(version), true) = (version, errors.is_empty()) {
        let resolved = take_kept_lists(draft, outside).and_then(|kept| match kept {
            Some(views) => resolve_ensemble(draft, views.active.version, views.next.as_deref().cloned(), outside),
            None => resolve_ensemble(draft, version, next_view(draft, outside)?, outside),
        });
        errors.extend(resolved.err());
    }
    errors
}

/// Puts the lists of `kept_lists.rs` in place of the member lines, if the data directory has them. They count without
/// `reconfigEnabled` too, because the outdated lines could form a second quorum.
fn take_kept_lists(draft: &mut Draft, outside: &dyn Outside) -> Result<Option<Views>, ConfigError> {
    let config = &mut draft.config;
    let Some(zoo_cfg) = config.config_file.as_deref() else { return Ok(None) };
    let path = kept_lists::path(&config.journal.data_dir.join(ringkeeper_sys::layout::OURS));
    let text = match outside.read(&path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        // A command that only needs the ports may run as a user who cannot enter the directory. No server can.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            config.refusals.push(unreadable(&path, &error, "let this user read it"));
            return Ok(None);
        }
        bytes => saved::text(&bytes.map_err(|error| unreadable(&path, &error, "let this user read it"))?),
    };
    let place = Place::File(path);
    let kept = KeptLists::parse(&text, &read(zoo_cfg, "let this user read it", outside)?).map_err(|problem| {
        ConfigError::new(
            ConfigErrorKind::Value,
            place.clone(),
            problem,
            "if the other members have a leader, delete this file",
        )
    })?;
    let Some(KeptLists { lists, had_wildcard }) = kept.filter(|it| Some(it.lists.own.id.0) == config.server_id) else {
        return Ok(None);
    };
    // Version 0 is the list of zoo.cfg itself.
    if lists.views.active.version > 0 {
        config.quorum.quorum_listen_on_all_ips |= had_wildcard;
        let (own, client) = (&lists.own, &mut config.client);
        // As in a rewritten zoo.cfg, a port that the server's own line has, or had, replaces that of the settings.
        let written = draft.members.members.get(&own.id.0);
        let had_plain = written.is_some_and(|it| it.client.is_some());
        let lists_tls = own.secure_client.is_some() || written.is_some_and(|it| it.secure_client.is_some());
        client.secure.addr.take_if(|_| lists_tls);
        client.client_addr.take_if(|_| own.client.is_some() || had_plain && lists_tls);
        // The file does not tell whether a list in between has closed the port.
        let may_have_closed = client.client_addr.is_some() && (lists_tls || had_plain && client.secure.addr.is_some());
        draft.own_line = Some(Setting::new(rewrite::OWN_LINE, lists.own.to_text(), place.clone()));
        draft.members = ensemble::MemberLines::default();
        for (key, value) in lists.views.active.to_text().lines().filter_map(|line| line.split_once('=')) {
            draft.members.take(key, value, config.quorum.member.multi_address, &place)?;
        }
        if may_have_closed {
            let text = "clientPort opens a plaintext port that this server's line does not have; if a reconfig has \
                        closed that port, remove clientPort";
            draft.warn(&place_of(draft, "clientPort"), text);
        }
    }
    let next = lists.views.next.filter(|_| draft.config.quorum.reconfig_enabled);
    Ok(Some(Views { next, ..lists.views }))
}

fn my_id(data_dir: &Path, outside: &dyn Outside) -> Result<Option<i64>, ConfigError> {
    let path = data_dir.join("myid");
    let bytes = match outside.read(&path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        read => read.map_err(|error| unreadable(&path, &error, "let this user read it"))?,
    };
    let text = saved::text(&bytes).trim_start().lines().next().unwrap_or("").trim_end().to_owned();
    let id = value::parse_long(&text).ok_or_else(|| {
        let place = Place::Line { file: path, line: 1 };
        ConfigError::new(
            ConfigErrorKind::Value,
            place,
            format!("{text:?} is not a server id"),
            "write the N of this server's server.N line, nothing else",
        )
    })?;
    Ok(Some(id))
}

fn resolve_ensemble(
    draft: &mut Draft,
    version: i64,
    next: Option<View>,
    outside: &dyn Outside,
) -> Result<(), ConfigError> {
    let lines = std::mem::take(&mut draft.members);
    let place = lines.first_place.clone().or_else(|| whole_file(draft));
    // A list with one voter normally means a standalone server. But a server that is being added to an ensemble of one
    // stores that ensemble's list (version > 0) before it becomes a voter. If it restarts then, it must not run
    // standalone on the ensemble's data.
    let is_joining = version > 0 && draft.config.server_id.is_some_and(|me| lines.voters().all(|voter| voter.id != me));
    let is_ensemble = lines
        .is_ensemble(draft.config.quorum.standalone_enabled && !is_joining, &mut draft.config.warnings)
        .map_err(|error| ConfigError { place: error.place.or(place.clone()), ..error })?;
    let own = own_member(draft, &lines)?;
    if let Some(own) = &own {
        adopt_own_client_ports(draft, own, version, outside)?;
    }
    if !is_ensemble {
        return Ok(());
    }
    let missing =
        |what: &str, remedy: &str| Err(ConfigError::new(ConfigErrorKind::Missing, place.clone(), what, remedy));
    if draft.config.quorum.member.read_only_mode && !draft.config.quorum.member.local_sessions {
        let place = place_of(draft, "readonlymode.enabled");
        draft.warn(
            &place,
            "readonlymode.enabled=true: only local sessions can be opened without a leader, so no client will be served then; \
             add localSessionsEnabled=true",
        );
    }
    let quorum = &draft.config.quorum;
    if quorum.member.timeouts.init_ticks == 0 {
        return missing("an ensemble is listed but initLimit is not set", "add initLimit=10");
    }
    if quorum.member.timeouts.sync_ticks == 0 {
        return missing("an ensemble is listed but syncLimit is not set", "add syncLimit=5");
    }
    let Some(my_id) = draft.config.server_id else {
        return missing(
            "an ensemble is listed but <dataDir>/myid is missing",
            "write the N of this server's server.N line into it",
        );
    };
    let Some(own) = own else {
        return missing(
            &format!("<dataDir>/myid says {my_id}, but there is no server.{my_id} line"),
            "add it, or correct myid",
        );
    };
    // Warn only if the operator wrote the list (version 0). Otherwise a reconfig may have changed the role on purpose.
    if draft.has_peer_type && own.role != draft.config.quorum.peer_type && version == 0 {
        let role = if own.role == Role::Observer { "an observer" } else { "a participant" };
        draft.warn(
            &own.place,
            format!("peerType does not match server.{my_id}, which is {role}; the server line takes precedence"),
        );
    }
    keep_ipv6(draft, &own, outside);
    // As in Apache, any member's TLS port makes `x509` a known scheme, because the leader checks all ACLs.
    draft.config.auth.rules.x509_enabled |= lines.members.values().any(|member| member.secure_client.is_some());
    let secure = &mut draft.config.client.secure;
    secure.stands_by =
        draft.config.quorum.reconfig_enabled && !secure.is_on() && secure.tls.key_store.location.is_some();
    draft.config.ensemble = Some(EnsembleConfig {
        my_id,
        own,
        next: next.filter(|next| next.version > version),
        members: lines.members,
        groups: lines.groups,
        weights: lines.weights,
        version,
        dynamic_config_file: draft.dynamic_config_file.as_ref().map(|setting| setting.value.clone().into()),
    });
    Ok(())
}

/// With IPv4 alone, a member that listens on all addresses could not be reached at an IPv6 address of its own.
fn keep_ipv6(draft: &mut Draft, own: &ensemble::Member, outside: &dyn Outside) {
    let is_ipv6 = |host: &str| outside.resolve(host).is_some_and(|ip| ip.is_ipv6());
    if draft.config.client.prefers_ipv4 && own.addresses.iter().any(|at| is_ipv6(&at.host)) {
        draft.config.client.prefers_ipv4 = false;
        let text = format!("java.net.preferIPv4Stack has no effect, because server.{} has an IPv6 address", own.id);
        draft.notice(NoticeLevel::Info, &own.place, text);
    }
}

/// This server's line from the member list, or from `ringkeeper.ownLine` if a reconfig has left it out.
fn own_member(draft: &Draft, lines: &ensemble::MemberLines) -> Result<Option<ensemble::Member>, ConfigError> {
    let (quorum, mut unlisted) = (&draft.config.quorum, ensemble::MemberLines::default());
    if let Some(setting) = draft.own_line.as_ref().filter(|_| quorum.reconfig_enabled)
        && let Some((key, text)) = setting.value.split_once('=')
    {
        unlisted.take(key, text, quorum.member.multi_address, &setting.place)?;
    }
    Ok(draft.config.server_id.and_then(|id| lines.members.get(&id).or(unlisted.members.get(&id))).cloned())
}

/// The list of a reconfiguration that was under way when the server stopped (CF-90).
fn next_view(draft: &Draft, outside: &dyn Outside) -> Result<Option<View>, ConfigError> {
    let zoo_cfg = draft.config.config_file.as_deref().filter(|_| draft.config.quorum.reconfig_enabled);
    let Some(path) = zoo_cfg.map(rewrite::next_file) else { return Ok(None) };
    let Ok(bytes) = outside.read(&path) else { return Ok(None) };
    View::parse(&saved::text(&bytes)).map(Some).map_err(|problem| {
        let remedy = "if the other members have a leader, delete this file";
        ConfigError::new(ConfigErrorKind::Value, Place::File(path), problem, remedy)
    })
}

/// Reads the member lines of zoo.cfg or of the dynamic file; returns the version of the list. `line_errors` gets the
/// lines' errors.
fn gather_members(
    draft: &mut Draft,
    outside: &dyn Outside,
    line_errors: &mut Vec<ConfigError>,
) -> Result<i64, ConfigError> {
    let multi_address = draft.config.quorum.member.multi_address;
    let Some(dynamic_file) = draft.dynamic_config_file.clone() else {
        for setting in &draft.member_settings {
            line_errors.extend(draft.members.take(&setting.key, &setting.value, multi_address, &setting.place).err());
        }
        return Ok(0);
    };
    if let Some(misplaced) = draft.member_settings.first() {
        let remedy = format!("move it to {}, which dynamicConfigFile names", dynamic_file.value);
        let problem = format!("{} is not allowed in a zoo.cfg that sets dynamicConfigFile", misplaced.key);
        return Err(ConfigError::new(ConfigErrorKind::Contradiction, misplaced.place.clone(), problem, remedy));
    }
    let path = PathBuf::from(&dynamic_file.value);
    let bytes = read(&path, "dynamicConfigFile must name an existing file", outside)?;
    for setting in entries(&path, &bytes)? {
        let is_member_line = draft.members.take(&setting.key, &setting.value, multi_address, &setting.place);
        if is_member_line.map_err(|error| line_errors.push(error)) == Ok(false) {
            let problem = format!("{} is not allowed in a dynamic file", setting.key);
            let remedy = "keep only server., group and weight lines here; the version belongs in the file's name";
            line_errors.push(ConfigError::new(ConfigErrorKind::Contradiction, setting.place, problem, remedy));
        }
    }
    Ok(ensemble::version_of_file_name(&dynamic_file.value).unwrap_or(0))
}

/// Takes the client ports from this server's own line.
fn adopt_own_client_ports(
    draft: &mut Draft,
    own: &ensemble::Member,
    version: i64,
    outside: &dyn Outside,
) -> Result<(), ConfigError> {
    let client = &mut draft.config.client;
    // Operators sometimes write `secureClientPort` in the position of the plaintext port. Ignore it there.
    let tls_port = client.secure.addr.map(|at| at.port()).filter(|port| *port != 0 && own.secure_client.is_none());
    if let Some(listed) = own.client.as_ref().filter(|listed| Some(listed.port) != tls_port) {
        client.client_addr = Some(listed_address(own, listed, "clientPort", client.client_addr, outside)?);
    }
    let Some(listed) = &own.secure_client else { return Ok(()) };
    if client.secure.tls.key_store.location.is_none() {
        let problem =
            format!("server.{} has the TLS port {}, but ssl.keyStore.location is not set", own.id, listed.port);
        let remedy = "set it, or take the port out of the line";
        // A reconfig may have listed a port that this server was never meant to have. It starts if it has another.
        if version > 0 && client.client_addr.is_some() {
            draft.warn(&own.place, format!("{problem}, so that port stays closed; {remedy} [RK3209]"));
            return Ok(());
        }
        draft.config.refusals.push(ConfigError::new(ConfigErrorKind::Missing, own.place.clone(), problem, remedy));
    }
    client.secure.addr = Some(listed_address(own, listed, "secureClientPort", client.secure.addr, outside)?);
    Ok(())
}

/// The address on this server's own line wins, but must not contradict the one `configured` by `key` (CF-86).
fn listed_address(
    own: &ensemble::Member,
    listed: &PeerAddress,
    key: &str,
    configured: Option<SocketAddr>,
    outside: &dyn Outside,
) -> Result<SocketAddr, ConfigError> {
    let ip = outside.resolve(&listed.host).ok_or_else(|| {
        let problem =
            format!("server.{}: the client host {} {}", own.id, listed.host, outside.why_unresolved(&listed.host));
        ConfigError::new(ConfigErrorKind::Value, own.place.clone(), problem, "write an address of this machine")
    })?;
    let address = SocketAddr::new(ip, listed.port);
    let agrees = |at: &SocketAddr| at.port() == address.port() && (at.ip().is_unspecified() || at.ip() == ip);
    let Some(configured) = configured.filter(|at| !agrees(at)) else { return Ok(address) };
    let problem =
        format!("server.{} says clients connect to {address}, but {key} and {key}Address say {configured}", own.id);
    let remedy = format!("make them agree, or remove {key}");
    Err(ConfigError::new(ConfigErrorKind::Contradiction, own.place.clone(), problem, remedy))
}
