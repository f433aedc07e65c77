//! Collects the settings from zoo.cfg, JVM flags, the command line and the defaults.
//! If a key is set in several places, the source with the highest `Rank` is used.

use std::collections::BTreeMap;
use std::path::Path;

use ringkeeper_auth::tls::Secret;
use ringkeeper_wire::base::saved;

use super::assemble::{Outside, Request};
use super::draft::{Draft, Setting};
use super::error::{ConfigError, ConfigErrorKind, NoticeLevel, Place};
use super::keys::{self, Class, KEYS, Key};
use super::{EffectiveSetting, jvm, lost_flags, memory, properties, value};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Default,
    /// `-Dkey=value`
    BareFlag,
    /// `-Dzookeeper.key=value`
    PrefixedFlag,
    File,
    CommandLine,
}

/// Many guides recommend `requireClientAuthScheme`, so it gets a warning of its own.
const NO_LOGIN_REQUIRED: &str = "requireClientAuthScheme has no effect, as on ZooKeeper: it keeps no anonymous client \
                                 out. To require a login, set sessionRequireClientSASLAuth=true";

/// For each key: the rank of the winning source, the key's row in the table of settings, and the value.
pub(super) type Gathered = BTreeMap<String, (Rank, &'static Key, Setting)>;

/// Fails only if zoo.cfg cannot be read or parsed at all.
pub(super) fn gather(draft: &mut Draft, request: &Request, outside: &dyn Outside) -> Result<Gathered, ConfigError> {
    let mut gathered = Gathered::new();
    for setting in &request.defaults {
        gather_known(draft, &mut gathered, Rank::Default, setting.clone());
    }
    gather_flags(draft, &mut gathered, request, outside);
    if let Some(path) = &request.config_file {
        let without_file = gathered.clone();
        gather_file(draft, &mut gathered, path, outside)?;
        note_lines_that_apache_ignores(draft, &gathered, &without_file, request);
    }
    for setting in &request.overrides {
        gather_known(draft, &mut gathered, Rank::CommandLine, setting.clone());
    }
    gather_memory(draft, &mut gathered, outside);
    Ok(gathered)
}

/// Stores `setting` unless a source of higher rank has set its key. Warns if that makes a `-D` flag ineffective, except
/// when the command line overrides it or the key has no effect anyway (`Class::Pointless`).
fn insert_by_rank(draft: &mut Draft, gathered: &mut Gathered, rank: Rank, key: &'static Key, setting: Setting) {
    // With a missing separator, a value can contain the next setting: `tickTime=2000ssl.keyStore.password=x`.
    // Reject this if that next setting is a secret, because the whole value would be displayed.
    if !Key::is_secret(&setting.key) && setting.value.split('=').rev().skip(1).any(Key::is_secret) {
        let problem = format!("the value of {} has another setting in it", setting.key);
        let remedy = "put a line break between settings, or a space between flags";
        return draft.config.refusals.push(ConfigError::new(ConfigErrorKind::Syntax, setting.place, problem, remedy));
    }
    let is_outranked = gathered.get(&setting.key).is_some_and(|(existing, _, _)| *existing > rank);
    if let Some((existing_rank, _, existing)) = gathered.get(&setting.key).filter(|it| it.2.value != setting.value) {
        let (loser_rank, loser, winner) =
            if is_outranked { (rank, &setting, existing) } else { (*existing_rank, existing, &setting) };
        let is_flag = loser_rank < Rank::File && loser.place != Place::BuiltIn;
        if is_flag && rank != Rank::CommandLine && !matches!(key.class, Class::Pointless(..)) {
            draft.warn(
                &loser.place,
                format!("the -D flag for {} has no effect: it is overridden by {}", loser.key, winner.place),
            );
        }
    }
    if !is_outranked {
        gathered.insert(setting.key.clone(), (rank, key, setting));
    }
}

fn gather_known(draft: &mut Draft, gathered: &mut Gathered, rank: Rank, setting: Setting) {
    match keys::in_file(&setting.key) {
        Some(key) => insert_by_rank(draft, gathered, rank, key, setting),
        None => {
            let text = match (
                setting.key.strip_prefix("zookeeper.").filter(|unprefixed| keys::in_file(unprefixed).is_some()),
                keys::suggestion(&setting.key),
            ) {
                _ if setting.key.ends_with("requireClientAuthScheme") => NO_LOGIN_REQUIRED.to_owned(),
                (Some(unprefixed), _) => {
                    format!("{} has no effect with this prefix; in this file write {unprefixed}", setting.key)
                }
                // A typo in these two keys must stop the server. Without `accessFile` it would enforce no access rules.
                // Without `accessMode=report` it would enforce rules that were only to be tried out.
                (None, Some(suggestion @ ("ringkeeper.accessFile" | "ringkeeper.accessMode"))) => {
                    return draft
                        .config
                        .refusals
                        .push(setting.wrong("is not a known setting", format!("write {suggestion}")));
                }
                (None, Some(suggestion)) => {
                    format!("{} is not a known key and has no effect; did you mean {suggestion}?", setting.key)
                }
                // The key is not shown, because it may be the rest of a password.
                (None, None) if setting.value.is_empty() || draft.follows_secret => {
                    "the line has no known key, and no effect; check its spelling or remove it".to_owned()
                }
                (None, None) => {
                    format!("{} is not a known key and has no effect; check its spelling or remove it", setting.key)
                }
            };
            draft.warn(&setting.place, text);
        }
    }
}

/// Adds the defaults that depend on the available memory.
fn gather_memory(draft: &mut Draft, gathered: &mut Gathered, outside: &dyn Outside) {
    let Some(bytes) = memory::available(outside) else { return };
    let clients_mib = gathered.get(memory::CLIENTS_KEY).and_then(|(_, _, setting)| setting.value.parse().ok());
    let is_member = gathered.keys().any(|key| key.starts_with("server.") || key == "dynamicConfigFile");
    for setting in memory::defaults(bytes, clients_mib, is_member) {
        if !gathered.contains_key(&setting.key) {
            gather_known(draft, gathered, Rank::Default, setting);
        }
    }
}

fn gather_file(
    draft: &mut Draft,
    gathered: &mut Gathered,
    path: &Path,
    outside: &dyn Outside,
) -> Result<(), ConfigError> {
    let bytes = read(path, "name an existing zoo.cfg", outside)?;
    draft.config.config_text = match saved::byte_order_mark(&bytes) {
        Some(_) => saved::text(&bytes),
        None => String::from_utf8_lossy(&bytes).into_owned(),
    };
    if draft.config.config_text.lines().any(|line| line.trim_start().starts_with("keeper_server:"))
        || draft.config.config_text.trim_start().starts_with('<') && draft.config.config_text.trim_end().ends_with('>')
    {
        let problem = "this is XML or YAML, like a ClickHouse Keeper configuration, and not a zoo.cfg";
        let remedy = "`ringkeeper help from-keeper` shows how to translate each Keeper setting";
        return Err(ConfigError::new(ConfigErrorKind::Syntax, Place::File(path.to_owned()), problem, remedy));
    }
    draft.config.config_file = Some(path.to_owned());
    let (mut lines, mut odd_encoding) = (BTreeMap::new(), saved::byte_order_mark(&bytes));
    for setting in entries(path, &bytes)? {
        let Place::Line { line, .. } = setting.place else { unreachable!("entries of a file have lines") };
        if let Some(earlier) = lines.insert(setting.key.clone(), line).filter(|_| keys::in_file(&setting.key).is_some())
        {
            let text = format!("{} is set again; line {earlier} has no effect", setting.key);
            draft.warn(&setting.place, text);
        }
        // Warn once of an encoding that Apache would misread. UTF-16 affects every line.
        // A byte order mark in UTF-8 matters only if line 1 is a setting.
        if let Some(odd_encoding) = odd_encoding.take_if(|it| line == 1 || *it == saved::ByteOrderMark::Utf16) {
            draft.warn(
                &setting.place,
                format!("the file {odd_encoding}, so Apache would not understand this line, but ringkeeper applies it"),
            );
        }
        let is_secret = Key::is_secret(&setting.key);
        gather_known(draft, gathered, Rank::File, setting);
        draft.follows_secret = is_secret;
    }
    Ok(())
}

/// Apache reads some keys, such as `jute.maxbuffer`, only as `-D` flags. ringkeeper also reads them from zoo.cfg, so a
/// line that Apache has ignored takes effect after a migration. Adds a notice for each such line that changes a value.
///
/// The notice is not a warning, because the line is valid and must pass `check-config --strict`.
fn note_lines_that_apache_ignores(draft: &mut Draft, gathered: &Gathered, without_file: &Gathered, request: &Request) {
    for (_, key, line) in gathered.values().filter(|(rank, ..)| *rank == Rank::File) {
        let (name, apache_value) =
            (key.name, without_file.get(&line.key).map_or(key.default, |(.., flag)| &flag.value));
        let takes_effect = matches!(key.class, Class::Honoured(_)) && request.overrides.iter().all(|it| it.key != name);
        if key.origin != keys::Origin::Bare || !takes_effect || line.value == apache_value {
            continue;
        }
        let mut text = format!("{name} takes effect here, but Apache ignores this line and reads only -D{name}");
        if name == "jute.maxbuffer" {
            let bytes = [apache_value, key.default].into_iter().find_map(|it| value::decode_long(it)?.try_into().ok());
            draft.config.client.apache_max_buffer_bytes = bytes;
            text += ". While a member runs Apache, writes above Apache's limit are refused";
        }
        draft.notice(NoticeLevel::Info, &line.place, text);
    }
}

fn gather_flags(draft: &mut Draft, gathered: &mut Gathered, request: &Request, outside: &dyn Outside) {
    let mut flags = jvm::flags(request.config_file.as_deref().and_then(Path::parent), outside);
    draft.config.warnings.append(&mut flags.notices);
    if flags.refusals.is_empty() {
        let passed = Vec::from_iter(flags.definitions.iter().chain(&request.defaults));
        draft.config.warnings.extend(lost_flags::find(&flags.scripts, &passed, outside));
    }
    draft.config.refusals.append(&mut flags.refusals);
    for definition in flags.definitions {
        draft.login.properties.insert(definition.key.clone(), definition.value.clone());
        let place = definition.place.clone();
        flags.others.extend((!gather_flag(draft, gathered, definition)).then_some(place));
    }
    if let Some(place) = flags.others.last() {
        let text = format!("flags of the Java virtual machine have no effect here ({} found)", flags.others.len());
        draft.notice(NoticeLevel::Info, place, text);
    }
}

/// Returns `false` if the definition is not a ZooKeeper or ringkeeper property.
fn gather_flag(draft: &mut Draft, gathered: &mut Gathered, Setting { key: name, value, place }: Setting) -> bool {
    if let Some((key, unprefixed, prefixed)) = keys::in_flags(&name) {
        let rank = if prefixed { Rank::PrefixedFlag } else { Rank::BareFlag };
        insert_by_rank(draft, gathered, rank, key, Setting::new(unprefixed, value, place));
        return true;
    }
    let Some(unprefixed) = name.strip_prefix("zookeeper.") else { return false };
    let text = match keys::in_file(unprefixed) {
        Some(key) if key.origin == keys::Origin::Native => {
            format!("-D{name} has no effect: {unprefixed} is read from zoo.cfg only")
        }
        Some(_) => format!("-D{name} has no effect with this prefix; write -D{unprefixed}"),
        None if unprefixed == "requireClientAuthScheme" => NO_LOGIN_REQUIRED.to_owned(),
        None if value.is_empty() && Key::is_secret(&name) => "a -D flag lacks its = and has no effect".to_owned(),
        None => format!("-D{name} is not a known property and has no effect; check its spelling or remove it"),
    };
    draft.warn(&place, text);
    true
}

pub(super) fn read(path: &Path, remedy: &str, outside: &dyn Outside) -> Result<Vec<u8>, ConfigError> {
    outside.read(path).map_err(|reason| unreadable(path, &reason, remedy))
}

pub(super) fn unreadable(path: &Path, reason: &std::io::Error, remedy: &str) -> ConfigError {
    ConfigError::new(
        ConfigErrorKind::Unreadable,
        Place::File(path.to_owned()),
        format!("cannot be read ({reason})"),
        remedy,
    )
}

pub(super) fn entries(path: &Path, bytes: &[u8]) -> Result<Vec<Setting>, ConfigError> {
    let at = |line| Place::Line { file: path.to_owned(), line };
    let text = saved::latin_text(bytes);
    if let Some(at) =
        text.split('\n').position(|line| line.contains('\0') && !line.trim_start().starts_with(['#', '!']))
    {
        let problem = "the line contains NUL bytes: it was appended in UTF-16, or this is not a text file";
        let place = Place::Line { file: path.to_owned(), line: at + 1 };
        return Err(ConfigError::new(ConfigErrorKind::Syntax, place, problem, "save the whole file as UTF-8"));
    }
    let entries = properties::parse(bytes).map_err(|bad| {
        let problem = "a \\u is not a unicode escape";
        ConfigError::new(
            ConfigErrorKind::Syntax,
            at(bad.line),
            problem,
            "write four hexadecimal digits after \\u, or \\\\ for a backslash",
        )
    })?;
    let setting = |properties::Entry { key, value, line }| {
        let value = decode_as_utf8(&key, &value).unwrap_or(value);
        Setting::new(key, value, at(line))
    };
    Ok(entries.into_iter().map(setting).collect())
}

/// Decodes the value of a `ringkeeper.*` key as UTF-8. Apache's keys stay ISO-8859-1, as Java reads them. So does the
/// session secret, whose bytes must be the same in every release.
fn decode_as_utf8(key: &str, value: &str) -> Option<String> {
    let bytes: Vec<u8> = value.chars().map(|letter| u8::try_from(letter).ok()).collect::<Option<_>>()?;
    String::from_utf8(bytes).ok().filter(|_| key.starts_with("ringkeeper.") && key != "ringkeeper.sessionSecret")
}

/// The settings in effect, for `check-config`: every honoured key and the source of its value.
pub(super) fn effective(gathered: &Gathered) -> Vec<EffectiveSetting> {
    let mut settings = Vec::new();
    for row in KEYS.iter().filter(|row| matches!(row.class, Class::Honoured(_) | Class::Ensemble(_))) {
        let set = gathered.values().filter(|(_, key, _)| std::ptr::eq(*key, row)).map(|(_, _, setting)| setting);
        let count_before = settings.len();
        let listed = |setting: &Setting, shown: &str, place| EffectiveSetting {
            key: setting.key.clone(),
            value: shown.to_owned(),
            place,
            doc: row.doc,
            written: Secret(setting.value.clone()),
            content: Secret::default(),
        };
        settings.extend(set.map(|setting| listed(setting, setting.shown(), Some(setting.place.clone()))));
        if settings.len() == count_before && !row.name.ends_with('*') {
            settings.push(listed(&Setting::new(row.name, row.default, Place::BuiltIn), row.default, None));
        }
    }
    settings
}
