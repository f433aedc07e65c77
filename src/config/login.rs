//! Parses the SASL settings for clients and members, and reads the JAAS login file that they refer to.
//! Parity sections 6.3 and 10.5 describe Apache's behaviour.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use ringkeeper_auth::sasl::GuardSettings;
use ringkeeper_auth::sasl::jaas::{self, Module, Sections};
use ringkeeper_auth::sasl::{Account, Keytab, Mechanism, NameRules};
use ringkeeper_wire::base::saved;

use super::assemble::Outside;
use super::draft::{Draft, Setting};
use super::error::{ConfigError, ConfigErrorKind, ConfigResult, Place};

const DEFAULT_SECTION: &str = "Server";

/// The values of the keys, before the login file is read.
#[derive(Default)]
pub struct LoginKeys {
    pub file: Option<Setting>,
    pub section: Option<Setting>,
    /// Overrides the password of the user `super`, if the JAAS file has that user.
    pub super_password: Option<String>,
    /// Settings that cannot be honoured. They stop the start only if clients log in by Kerberos.
    kerberos_refusals: Vec<ConfigError>,
    /// Where `sun.security.krb5.msinterop.kstring` is turned off.
    ascii_names: Option<Place>,
    /// `sun.security.krb5.principal`
    pub principal: Option<String>,
    /// `java.security.krb5.realm` and `java.security.krb5.kdc`
    pub realm: Option<Setting>,
    pub kdcs: Option<Setting>,
    pub members: MemberKeys,
    /// All `-D` definitions, for `${}` in the file.
    pub properties: BTreeMap<String, String>,
    /// `ringkeeper.sessionSecretFile`, which `parsers.rs` reads.
    pub session_secret_file: Option<Setting>,
}

impl LoginKeys {
    fn used_sections(&self) -> Vec<&str> {
        let mut used = vec![self.section.as_ref().map_or(DEFAULT_SECTION, |section| &section.value)];
        used.extend(self.members.is_on.then_some(&*self.members.callers_section));
        used.extend(self.members.learner_requires_sasl.then_some(&*self.members.account_section));
        used
    }
}

/// `quorum.auth.*`.
pub struct MemberKeys {
    pub is_on: bool,
    pub server_requires_sasl: bool,
    pub learner_requires_sasl: bool,
    /// The JAAS section that authenticates incoming connections.
    pub callers_section: String,
    /// The JAAS section with this member's own credentials.
    pub account_section: String,
    /// The Kerberos service principal of the other members.
    pub service: String,
}

impl Default for MemberKeys {
    fn default() -> MemberKeys {
        MemberKeys {
            is_on: false,
            server_requires_sasl: false,
            learner_requires_sasl: false,
            callers_section: "QuorumServer".to_owned(),
            account_section: "QuorumLearner".to_owned(),
            service: "zkquorum/localhost".to_owned(),
        }
    }
}

/// The section of the login file that authenticates clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginSection {
    pub file: PathBuf,
    pub name: String,
    pub mechanism: Mechanism,
}

impl LoginSection {
    /// A one-line summary for the operator.
    pub fn line(&self) -> String {
        let (name, file) = (&self.name, self.file.display());
        let how = match &self.mechanism {
            Mechanism::DigestMd5(users) => format!("DIGEST-MD5 as one of {} users", users.len()),
            Mechanism::Kerberos(keytab) => {
                let who = keytab.principal.as_deref().unwrap_or("any principal");
                format!("Kerberos; the server uses the key of {who} in {}", keytab.file.display())
            }
        };
        format!("SASL: clients may log in by {how} (section {name} of {file})")
    }
}

pub(super) fn name_rules(draft: &mut Draft, setting: &Setting) {
    draft.config.auth.name_rules = NameRules::parse(&setting.value);
    if let Err(why) = draft.config.auth.name_rules.clone() {
        let remedy = "rewrite that rule; `ringkeeper help kerberos` lists what is supported";
        let error = setting.wrong(format!("cannot be honoured: {why}"), remedy);
        draft.login.kerberos_refusals.push(ConfigError { kind: ConfigErrorKind::Unsupported, ..error });
    }
}

pub(super) fn name_encoding(draft: &mut Draft, setting: &Setting) {
    draft.login.ascii_names = (!setting.value.eq_ignore_ascii_case("true")).then(|| setting.place.clone());
}

fn resolve_realm(draft: &mut Draft, keys: &LoginKeys) {
    match (&keys.realm, &keys.kdcs) {
        (Some(realm), Some(kdcs)) => draft.config.auth.kerberos_realm = Some((realm.value.clone(), kdcs.value.clone())),
        (Some(only_one), None) | (None, Some(only_one)) => {
            let text = format!(
                "{} has no effect alone; set both java.security.krb5.realm and java.security.krb5.kdc",
                only_one.key
            );
            draft.warn(&only_one.place, text);
        }
        (None, None) => {}
    }
}

/// Parses `superUser` or `superUser.ANYTHING`.
pub(super) fn super_user(draft: &mut Draft, setting: &Setting) {
    let rest = setting.key.strip_prefix("superUser").unwrap_or_default();
    if !rest.is_empty() && !rest.starts_with('.') {
        draft.warn(&setting.place, format!("{} has no effect; write superUser.{rest}", setting.key));
    } else if !setting.value.is_empty() {
        draft.config.auth.rules.sasl_supers.push(setting.value.clone());
    }
}

/// The login file.
struct LoginFile {
    path: PathBuf,
    /// The setting that names this file.
    setting_place: Place,
    sections: Sections,
}

impl LoginFile {
    fn read(setting: &Setting, keys: &LoginKeys, outside: &dyn Outside) -> Result<LoginFile, ConfigError> {
        let path = jaas::path_of(&setting.value);
        let bytes = outside.read(&path).map_err(|error| {
            let remedy = "name a JAAS file that this server may read, or remove it";
            setting.wrong(format!("cannot be read ({error})"), remedy).about_unreadable(&path)
        })?;
        let wrong = |line, problem| {
            let place = Place::Line { file: path.clone(), line };
            ConfigError::new(ConfigErrorKind::Syntax, place, problem, "use Java's JAAS file syntax")
        };
        let property =
            |name: &str| keys.properties.get(name).cloned().or_else(|| jaas::of_java(name, |it| outside.variable(it)));
        let sections = jaas::parse_sections(&saved::text(&bytes), &keys.used_sections(), &property);
        let mut sections = sections.map_err(|error| wrong(error.line, error.problem))?;
        sections.values_mut().flatten().for_each(|module| module.override_principal(keys.principal.as_deref()));
        Ok(LoginFile { path, setting_place: setting.place.clone(), sections })
    }

    /// The used sections with their passwords, and with the values of the properties that they name.
    fn content(&self) -> String {
        let modules =
            self.sections.iter().flat_map(|(name, all)| all.iter().map(move |it| (name, &it.class, &it.options)));
        format!("{:?}", Vec::from_iter(modules))
    }

    /// An error about a section.
    fn wrong(&self, section: &str, problem: String) -> ConfigError {
        let problem = format!("the section {section} {problem}");
        let remedy = "use DigestLoginModule or Krb5LoginModule as `ringkeeper help sasl` shows them";
        ConfigError::new(ConfigErrorKind::Unsupported, Place::File(self.path.clone()), problem, remedy)
    }

    /// Reads a section that must exist.
    fn of<T>(&self, section: &str, read: fn(&[Module]) -> Result<T, String>) -> Result<T, ConfigError> {
        let modules = self.sections.get(section).ok_or_else(|| self.wrong(section, "is missing".to_owned()))?;
        read(modules).map_err(|problem| self.wrong(section, problem))
    }
}

pub(super) fn resolve(draft: &mut Draft, outside: &dyn Outside) -> ConfigResult {
    let keys = std::mem::take(&mut draft.login);
    let file = keys.file.as_ref().map(|file| LoginFile::read(file, &keys, outside)).transpose()?;
    if let Some((setting, file)) = keys.file.as_ref().zip(file.as_ref()) {
        draft.note_content(setting, file.content());
    }
    resolve_realm(draft, &keys);
    resolve_clients(draft, &keys, file.as_ref())?;
    resolve_members(draft, &keys.members, file.as_ref())?;
    file.iter().for_each(|file| warn_of_other_defaults(draft, &keys, file, outside));
    Ok(())
}

/// Warns where Java and the system's Kerberos library would read different files, or read a name differently.
fn warn_of_other_defaults(draft: &mut Draft, keys: &LoginKeys, file: &LoginFile, outside: &dyn Outside) {
    let sections = keys.used_sections().into_iter().filter_map(|name| file.sections.get(name));
    let modules = Vec::from_iter(sections.flatten().filter(|module| module.is_kerberos()));
    if modules.iter().any(|module| !module.options.contains_key("keyTab")) {
        let text = "a Kerberos section has no keyTab, so /etc/krb5.keytab is read. Apache would read default_keytab_name \
                    of krb5.conf, or ~/krb5.keytab. Name the file with keyTab=\"...\"";
        draft.warn(&file.setting_place, text);
    }
    if let Some(place) = keys.ascii_names.as_ref().filter(|_| !modules.is_empty()) {
        let text = "sun.security.krb5.msinterop.kstring is ignored, because principals are always read as UTF-8. \
                    Remove it, and check the ACLs of users whose names are not ASCII";
        draft.warn(place, text);
    }
    let variable = outside.variable("KRB5_CONFIG").filter(|it| it != "/etc/krb5.conf");
    if !modules.is_empty() && draft.config.auth.kerberos_config.is_none() && variable.is_some() {
        let text = "the variable KRB5_CONFIG selects the Kerberos configuration here, but Apache ignores it. \
                    Name the file in java.security.krb5.conf";
        draft.warn(&file.setting_place, text);
    }
}

/// Reads the section for clients. As with Apache it may be missing, because the file may be only for members.
fn resolve_clients(draft: &mut Draft, keys: &LoginKeys, file: Option<&LoginFile>) -> ConfigResult {
    let name = keys.section.as_ref().map_or(DEFAULT_SECTION, |section| &section.value);
    let Some(file) = file else {
        if let Some(section) = keys.section.as_ref().filter(|section| section.value != DEFAULT_SECTION) {
            draft.warn(&section.place, "sasl.serverconfig has no effect without java.security.auth.login.config");
        }
        return Ok(());
    };
    if !file.sections.contains_key(name) {
        if !keys.members.is_on {
            let text = format!("{} has no section {name}, so no client can log in by SASL", file.path.display());
            draft.warn(&file.setting_place, text);
        }
        return Ok(());
    }
    let mut mechanism = file.of(name, Mechanism::of)?;
    match (&mut mechanism, &keys.super_password) {
        (Mechanism::DigestMd5(users), Some(password)) => users.change_password("super", password),
        (Mechanism::Kerberos(_), _) => draft.config.refusals.extend_from_slice(&keys.kerberos_refusals),
        _ => {}
    }
    if !draft.config.auth.rules.sasl_enabled {
        let text = "clients can log in by SASL, but no ACL can name them; add \
                    authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
        draft.warn(&file.setting_place, text);
    }
    draft.config.auth.login = Some(LoginSection { file: file.path.clone(), name: name.to_owned(), mechanism });
    Ok(())
}

/// Checks `quorum.auth.*`, and builds `quorum.guard`, the settings for SASL between members.
fn resolve_members(draft: &mut Draft, keys: &MemberKeys, file: Option<&LoginFile>) -> ConfigResult {
    let place = draft.config.config_file.clone().map(Place::File);
    let wrong = |problem, remedy| Err(ConfigError::new(ConfigErrorKind::Contradiction, place, problem, remedy));
    if keys.server_requires_sasl && !keys.learner_requires_sasl {
        let problem = "quorum.auth.serverRequireSasl=true without quorum.auth.learnerRequireSasl=true: the others would refuse this member";
        return wrong(problem, "set learnerRequireSasl on all members first, and then serverRequireSasl");
    }
    if !keys.is_on {
        return match keys.learner_requires_sasl {
            true => wrong("quorum.auth.learnerRequireSasl=true has no effect", "add quorum.auth.enableSasl=true"),
            false => Ok(()),
        };
    }
    let Some(file) = file else {
        return wrong("quorum.auth.enableSasl=true needs a JAAS file", "name it in java.security.auth.login.config");
    };
    draft.config.quorum.guard = Some(GuardSettings {
        callers: file.of(&keys.callers_section, Mechanism::of)?,
        service: keys.service.clone(),
        hosts: Vec::new(),
        is_required: keys.server_requires_sasl,
        account: keys.learner_requires_sasl.then(|| file.of(&keys.account_section, Account::of)).transpose()?,
    });
    Ok(())
}

/// Adds the members' hosts to the settings for SASL between members, once the member list is known.
pub(super) fn resolve_quorum_sasl_hosts(draft: &mut Draft) {
    if let (Some(guard), Some(ensemble)) = (&mut draft.config.quorum.guard, &draft.config.ensemble) {
        let addresses = ensemble.members.values().flat_map(|member| &member.addresses);
        guard.hosts.extend(addresses.map(|address| address.host.clone()).collect::<BTreeSet<_>>());
    }
}

impl super::Config {
    /// The keytabs with which the server checks the tickets of clients and members.
    pub fn accepting_keytabs(&self) -> Vec<&Keytab> {
        let of_clients = self.auth.login.iter().filter_map(|login| login.mechanism.keytab());
        of_clients.chain(self.quorum.guard.iter().filter_map(|guard| guard.callers.keytab())).collect()
    }

    /// The keytab with which the server logs in to other members.
    pub fn calling_keytab(&self) -> Option<&Keytab> {
        self.quorum.guard.as_ref()?.account.as_ref()?.keytab()
    }

    /// All keytabs, each once. Empty without Kerberos.
    pub fn keytabs(&self) -> Vec<&Keytab> {
        let mut keytabs = self.accepting_keytabs();
        keytabs.extend(self.calling_keytab());
        keytabs.sort_by_key(|keytab| (&keytab.file, &keytab.principal));
        keytabs.dedup();
        keytabs
    }
}
