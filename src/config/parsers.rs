//! Custom parsers for individual settings. The table in `keys.rs` refers to them.
//! Each parser stores its result in the `Draft`.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use ringkeeper_state::access::AccessMode;
use ringkeeper_state::session::Passwords;
use ringkeeper_state::tree::auth::DigestAlg;
use ringkeeper_state::words::KeeperFlags;
use ringkeeper_state::words::Whitelist;
use ringkeeper_wire::base::{ErrorCode, limits, saved};

use super::assemble::Outside;
use super::draft::FALLBACK_SUFFIX;
use super::draft::{Draft, Setting};
use super::ensemble::{Role, parse_port};
use super::error::{ConfigError, ConfigErrorKind, ConfigResult};
use super::model::EnginePreference;
use super::placement::SHARDS_MAX;
use super::value;

pub(super) fn client_port(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let port = parse_port(&setting.key, &setting.value, &setting.place)?;
    draft.client_port = Some((port, setting.place.clone()));
    Ok(())
}

/// Returns the setting of a listen address unchanged, and warns if it is empty.
pub(super) fn address(draft: &mut Draft, setting: &Setting) -> Setting {
    if setting.value.is_empty() {
        let text =
            format!("{} is empty, which means 127.0.0.1, as with Apache; remove it for all addresses", setting.key);
        draft.warn(&setting.place, text);
    }
    setting.clone()
}

pub(super) fn four_letter_words(draft: &mut Draft, setting: &Setting) {
    draft.four_letter_words = setting.value.clone();
    let is_word = |name: &&str| ["", "*"].contains(name) || Whitelist::knows(name);
    for name in setting.value.split(',').map(str::trim).filter(|name| !is_word(name)) {
        let text = format!("{}: there is no four-letter word {name}; `ringkeeper help words` lists them", setting.key);
        draft.warn(&setting.place, text);
    }
}

pub(super) fn data_dir(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.journal.data_dir = directory(draft, setting)?;
    Ok(())
}

pub(super) fn data_log_dir(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.journal.data_log_dir = directory(draft, setting)?;
    Ok(())
}

fn directory(draft: &mut Draft, setting: &Setting) -> Result<PathBuf, ConfigError> {
    if setting.value.is_empty() {
        return Err(setting
            .wrong("is empty", format!("write an absolute path, for example {}=/var/lib/ringkeeper", setting.key)));
    }
    let path = PathBuf::from(&setting.value);
    // A leading `./` shows that the relative path is intended. ZK: VerifyingFileFactory.
    if path.is_relative() && !setting.value.starts_with('.') {
        let text = format!(
            "{}={} is relative to the working directory; write an absolute path, or start it with ./ if that is intended",
            setting.key, setting.value
        );
        draft.warn(&setting.place, text);
    }
    Ok(path)
}

pub(super) fn keeper_flags(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.client.withheld_keeper_flags = KeeperFlags::parse(&setting.value).ok_or_else(|| {
        let names = Vec::from_iter(KeeperFlags::default().each().map(|(name, _)| name)).join(", ");
        setting.wrong("is not a list of Keeper's feature flags", format!("write all, or some of {names}"))
    })?;
    Ok(())
}

pub(super) fn jute_max_buffer(draft: &mut Draft, setting: &Setting) {
    match value::decode_long(&setting.value).filter(|bytes| (1..=i64::from(i32::MAX)).contains(bytes)) {
        Some(bytes) if bytes > limits::FRAME_BYTES_MAX as i64 => {
            let max_bytes = limits::FRAME_BYTES_MAX;
            draft.config.client.jute_max_buffer_bytes = max_bytes as u32;
            let text = format!(
                "{}={} is lowered to {max_bytes}, the largest request that this server accepts",
                setting.key, setting.value
            );
            draft.warn(&setting.place, text);
        }
        Some(bytes) => draft.config.client.jute_max_buffer_bytes = bytes as u32,
        None => {
            let default = draft.config.client.jute_max_buffer_bytes;
            let text =
                format!("{}={} is not a number of bytes; {default} {FALLBACK_SUFFIX}", setting.key, setting.value);
            draft.warn(&setting.place, text);
        }
    }
}

pub(super) fn server_cnxn_factory(draft: &mut Draft, setting: &Setting) {
    const KNOWN: [&str; 2] =
        ["org.apache.zookeeper.server.NIOServerCnxnFactory", "org.apache.zookeeper.server.NettyServerCnxnFactory"];
    if !KNOWN.contains(&setting.value.as_str()) && !setting.value.is_empty() {
        let text = format!("serverCnxnFactory={} has no effect: Java classes cannot be loaded here", setting.value);
        draft.warn(&setting.place, text);
    }
}

pub(super) fn peer_type(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.has_peer_type = true;
    draft.config.quorum.peer_type =
        Role::parse(&setting.value).ok_or_else(|| setting.wrong("is not a role", "write participant or observer"))?;
    Ok(())
}

pub(super) fn election_alg(_: &mut Draft, setting: &Setting) -> ConfigResult {
    match value::parse_long(&setting.value) {
        Some(3) => Ok(()),
        _ => Err(setting.wrong("is not an election algorithm", "write electionAlg=3, the only one, or leave it out")),
    }
}

pub(super) fn auth_provider(draft: &mut Draft, setting: &Setting) {
    match setting.value.strip_prefix("org.apache.zookeeper.server.auth.").unwrap_or_default() {
        "DigestAuthenticationProvider" | "IPAuthenticationProvider" => {}
        "X509AuthenticationProvider" => draft.config.auth.rules.x509_enabled = true,
        "SASLAuthenticationProvider" => draft.config.auth.rules.sasl_enabled = true,
        "EnsembleAuthenticationProvider" => draft.config.auth.ensemble_enabled = true,
        "KeyAuthenticationProvider" => {
            let text = "the scheme key is ZooKeeper's example provider and is not supported, so its clients are refused; use digest";
            draft.warn(&setting.place, text);
        }
        _ => {
            let problem = "cannot be honoured: it names an authentication provider in a Java class";
            let remedy = "remove it; the schemes world, auth, ip, digest, sasl, x509, ensemble and super are built in";
            let refusal = ConfigError { kind: ConfigErrorKind::Unsupported, ..setting.wrong(problem, remedy) };
            draft.config.refusals.push(refusal);
        }
    }
}

pub(super) fn ensemble_names(draft: &mut Draft, names: &str) {
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
    draft.config.auth.ensemble_names = names.map(str::to_owned).collect();
}

/// Parses the secret from which session passwords are derived. It must be long, because a client knows its own session
/// id and password, and can use them to test guesses offline.
pub(super) fn session_secret(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.auth.passwords = passwords(&setting.value, setting)?;
    Ok(())
}

fn passwords(secret: &str, setting: &Setting) -> Result<Passwords, ConfigError> {
    match secret.len() {
        _ if secret == "none" => Ok(Passwords::without_secret()),
        ..20 => Err(setting.wrong("is shorter than 20 characters", "make one with `openssl rand -base64 24`")),
        _ => Ok(Passwords::with_secret(secret)),
    }
}

pub(super) fn read_session_secret(draft: &mut Draft, outside: &dyn Outside) -> ConfigResult {
    let Some(file) = draft.login.session_secret_file.clone() else { return Ok(()) };
    let remedy = "name a file that this server may read, with the same secret at all members";
    let bytes = outside.read(file.value.as_ref()).map_err(|error| {
        file.wrong(format!("cannot be read ({error})"), remedy).about_unreadable(file.value.as_ref())
    })?;
    let secret = saved::value(&bytes).map_err(|fault| file.wrong(format!("cannot be read: {fault}"), remedy))?;
    draft.config.auth.passwords = passwords(secret.trim(), &file)?;
    draft.note_content(&file, secret.trim().to_owned());
    Ok(())
}

pub(super) fn digest_alg(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.auth.rules.digest_alg = DigestAlg::from_name(&setting.value).ok_or_else(|| {
        setting.wrong("is not a supported hash", "write one of SHA-1, SHA-224, SHA-256, SHA-384, SHA-512, SHA-512/224, SHA-512/256, SHA3-224, SHA3-256, SHA3-384, SHA3-512")
    })?;
    Ok(())
}

pub(super) fn access_mode(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.access.mode = match &*setting.value.to_ascii_lowercase() {
        "enforce" => AccessMode::Enforce,
        "report" => AccessMode::Report,
        _ => return Err(setting.wrong("is not a mode", "write enforce or report")),
    };
    Ok(())
}

pub(super) fn enforce_auth_enabled(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.enforce_auth = is_on(setting)?.then(|| setting.clone());
    Ok(())
}

/// This setting is unsafe, so `assemble.rs` warns of it at every start.
pub(super) fn skip_acl(draft: &mut Draft, on: bool) {
    draft.config.auth.rules.skip_acl = on;
}

/// Turning this off is unsafe, so `assemble.rs` warns of it at every start.
pub(super) fn force_sync(draft: &mut Draft, on: bool) {
    draft.config.journal.force_sync = on;
}

pub(super) fn snap_retain_count(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let count = value::parse_long(&setting.value)
        .filter(|count| i32::try_from(*count).is_ok())
        .ok_or_else(|| setting.wrong("is not a whole number", "write how many snapshots to keep, at least 3"))?;
    if count < 3 {
        draft.warn(&setting.place, format!("{}={count} is raised to 3, the least that is safe to keep", setting.key));
    }
    draft.config.journal.snapshots.retain_count = count.max(3) as usize;
    Ok(())
}

pub(super) fn purge_interval(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    const HOUR_MS: i64 = 3_600_000;
    let interval_ms = value::interval_ms(&setting.value, HOUR_MS).ok_or_else(|| {
        setting.wrong("is not an interval", "write hours, or a number with ms, s, m, h or d; 0 switches the purge off")
    })?;
    draft.config.journal.snapshots.purge_interval_ms = (interval_ms > 0).then_some(interval_ms as u64);
    Ok(())
}

/// Networks and addresses with commas between them.
pub(super) fn networks(list: &str) -> Option<Vec<IpNet>> {
    let network = |text: &str| {
        let text = text.trim();
        text.parse::<IpNet>().or_else(|error| text.parse::<IpAddr>().map(IpNet::from).map_err(|_| error))
    };
    list.split(',').map(network).collect::<Result<_, _>>().ok()
}

pub(super) fn peer_addresses(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.quorum.peer_networks = match setting.value.trim() {
        "members" => Some(Vec::new()),
        "any" => None,
        list => Some(networks(list).ok_or_else(|| {
            setting.wrong("is not a valid value", "write members, any, or networks like 10.0.0.0/8,fd00::/8")
        })?),
    };
    Ok(())
}

pub(super) fn shards(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let count = value::parse_long(&setting.value)
        .and_then(|count| usize::try_from(count).ok())
        .filter(|count| (1..=SHARDS_MAX).contains(count))
        .ok_or_else(|| setting.wrong("is not a number of shards", format!("write a number from 1 to {SHARDS_MAX}")))?;
    draft.config.cores.shards = Some(count);
    Ok(())
}

fn cpus(setting: &Setting) -> Result<super::CpuSet, super::ConfigError> {
    setting.value.parse().map_err(|reason| {
        setting
            .wrong(format!("is not a list of CPUs: {reason}"), "write numbers and ranges, for example 1-7 or 0,2,4-6")
    })
}

pub(super) fn shard_cpus(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.cores.shard_cpus = Some(cpus(setting)?);
    Ok(())
}

pub(super) fn journal_cpus(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.cores.journal_cpus = Some(cpus(setting)?);
    Ok(())
}

pub(super) fn background_cpus(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.cores.background_cpus = Some(cpus(setting)?);
    Ok(())
}

pub(super) fn audit_when_full(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.audit.refuses_writes = match setting.value.as_str() {
        "drop" => false,
        "refuse" => true,
        _ => return Err(setting.wrong("is not a valid value", "write drop or refuse")),
    };
    Ok(())
}

pub(super) fn tree_full_error(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.znode.tree_full_error = match setting.value.as_str() {
        "BadArguments" => ErrorCode::BadArguments,
        "QuotaExceeded" => ErrorCode::QuotaExceeded,
        _ => return Err(setting.wrong("is not a supported error code", "write BadArguments or QuotaExceeded")),
    };
    Ok(())
}

pub(super) fn log_level(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let wrong = |_| setting.wrong("is not a level", "write error, warn, info, debug or trace");
    draft.config.log_level = setting.value.parse().map_err(wrong)?;
    Ok(())
}

pub(super) fn engine(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.config.cores.engine = match setting.value.as_str() {
        "auto" => EnginePreference::Auto,
        "ring" => EnginePreference::Ring,
        "epoll" => EnginePreference::Epoll,
        _ => return Err(setting.wrong("is not an I/O engine", "write auto, ring or epoll")),
    };
    Ok(())
}

pub(super) fn replication_cpu(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let cpu =
        setting.value.parse().map_err(|_| setting.wrong("is not a CPU number", "write one number, for example 0"))?;
    draft.config.cores.replication_cpu = Some(cpu);
    Ok(())
}

/// `sessionRequireClientSASLAuth`.
pub(super) fn requires_sasl(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.requires_sasl = is_on(setting)?.then(|| setting.clone());
    Ok(())
}

/// Parses a switch that requires logins. "yes" is an error: reading it as false, as Apache does, would leave access
/// open.
fn is_on(setting: &Setting) -> Result<bool, ConfigError> {
    let is_off = ["no", "off", "0"].iter().any(|word| setting.value.eq_ignore_ascii_case(word));
    let truth = value::strict_bool(&setting.value).or(is_off.then_some(false));
    truth.ok_or_else(|| setting.wrong("is not a boolean", "write true or false"))
}

/// Decides which schemes are enforced once all keys are known.
pub(super) fn resolve_enforced_schemes(draft: &mut Draft) -> ConfigResult {
    let (schemes, names) = match (draft.requires_sasl.clone(), draft.enforce_auth.clone()) {
        (None, None) => return Ok(()),
        // `sessionRequireClientSASLAuth` overrides `enforce.auth.*`.
        (Some(required), _) => (required, "sasl".to_owned()),
        (None, Some(enabled)) => {
            let schemes = draft.enforce_auth_schemes.clone().filter(|schemes| !schemes.value.trim().is_empty());
            let remedy = "list the schemes, for example enforce.auth.schemes=digest";
            let schemes = schemes.ok_or_else(|| enabled.wrong("enforces no scheme", remedy))?;
            let names = schemes.value.clone();
            (schemes, names)
        }
    };
    let auth = &draft.config.auth;
    for scheme in names.split(',').map(str::trim) {
        let (is_enabled, remedy) = match scheme {
            "ip" => (true, ""),
            "digest" => (
                auth.rules.digest_enabled,
                "remove DigestAuthenticationProvider.enabled=false, or enforce another scheme",
            ),
            "x509" => (auth.rules.x509_enabled, "add secureClientPort, or enforce another scheme"),
            "sasl" => (
                auth.rules.sasl_enabled,
                "add authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider, or enforce another scheme",
            ),
            _ => {
                let problem = format!("names the unknown scheme {scheme:?}");
                return Err(schemes.wrong(problem, "write a comma-separated list of digest, sasl, x509 and ip"));
            }
        };
        if !is_enabled {
            return Err(schemes.wrong(format!("enforces the scheme {scheme}, which is off"), remedy));
        }
    }
    let nobody_can_log_in = names.split(',').all(|name| name.trim() == "sasl") && auth.login.is_none();
    draft.config.auth.enforce_auth_schemes = names.split(',').map(|name| name.trim().to_owned()).collect();
    if nobody_can_log_in {
        let text = "clients must log in by SASL, but no users are configured: name a JAAS file in java.security.auth.login.config";
        draft.warn(&schemes.place, text);
    }
    Ok(())
}
