//! Parses and edits a connection profile: lines of `key = value`, where each key is the name of a flag.
//!
//! Errors never quote the file, because a user may have put a password in the wrong place.

use std::path::{Path, PathBuf};

use ringkeeper_client::{Options, parse_address, refuse_dns_srv};
use ringkeeper_wire::base::saved;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Servers,
    Admin,
    Name,
    Login,
    File,
    PasswordFile,
    Switch,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Key {
    pub name: &'static str,
    pub kind: Kind,
    /// The flag's environment variable.
    pub variable: Option<&'static str>,
    /// This key is ignored if the user overrides the key named here. For example, `password-file` belongs to `user`.
    pub belongs_to: Option<&'static str>,
    pub help: &'static str,
}

const fn key(name: &'static str, kind: Kind, variable: &'static str, of: &'static str, help: &'static str) -> Key {
    let (variable, belongs_to) =
        (if variable.is_empty() { None } else { Some(variable) }, if of.is_empty() { None } else { Some(of) });
    Key { name, kind, variable, belongs_to, help }
}

#[rustfmt::skip]
pub(super) static KEYS: [Key; 12] = [
    key("server", Kind::Servers, "RINGKEEPER_SERVER", "", "Client addresses of the servers, separated by commas"),
    key("admin", Kind::Admin, "RINGKEEPER_ADMIN", "server", "Admin addresses of one or more servers, separated by commas"),
    key("user", Kind::Name, "RINGKEEPER_USER", "", "The user to log in as"),
    key("password-file", Kind::PasswordFile, "RINGKEEPER_PASSWORD_FILE", "user", "A file with the user's password"),
    key("login", Kind::Login, "RINGKEEPER_LOGIN", "", "Authentication method: digest, sasl or kerberos"),
    key("keytab", Kind::File, "RINGKEEPER_KEYTAB", "user", "Kerberos: the user's keytab"),
    key("server-principal", Kind::Name, "", "", "Kerberos: the server's principal, or only its service name"),
    key("trust-store", Kind::File, "RINGKEEPER_TRUST_STORE", "", "Use TLS, and trust the CA certificates in this file"),
    key("trust-store-password-file", Kind::PasswordFile, "RINGKEEPER_TRUST_STORE_PASSWORD_FILE", "trust-store", "A file with the password of the trust store"),
    key("key-store", Kind::File, "RINGKEEPER_KEY_STORE", "", "The client's private key and certificate"),
    key("key-store-password-file", Kind::PasswordFile, "RINGKEEPER_KEY_STORE_PASSWORD_FILE", "key-store", "A file with the password of the key store"),
    key("any-host-name", Kind::Switch, "RINGKEEPER_ANY_HOST_NAME", "", "Skip host name verification of the server's certificate: true or false"),
];

/// Pairs of a key and another key that it requires.
pub(super) const REQUIRED_KEYS: [(&str, &str); 4] = [
    ("trust-store-password-file", "trust-store"),
    ("key-store", "trust-store"),
    ("key-store-password-file", "key-store"),
    ("any-host-name", "trust-store"),
];

#[derive(Debug)]
pub(super) struct Entry {
    pub key: &'static Key,
    /// A path is already resolved against the profile's directory.
    pub value: String,
    pub line: usize,
}

#[derive(Debug, Default)]
pub(super) struct Profile {
    pub file: PathBuf,
    pub text: String,
    pub entries: Vec<Entry>,
}

impl Key {
    pub(super) fn is_path(&self) -> bool {
        matches!(self.kind, Kind::File | Kind::PasswordFile)
    }

    /// Validates `value`. The error is the rest of a sentence that starts with the key's name.
    pub(super) fn check(&self, value: &str) -> Result<(), &'static str> {
        const HAS_PASSWORD: &str = "must not hold a password; name a file with it in password-file";
        const INVALID_ADDRESSES: &str = "must be HOST:PORT, or several with commas between them";
        let ports = || {
            let ports = value.split(',').map(str::trim);
            ports.map(|port| ["http://", "https://"].iter().find_map(|it| port.strip_prefix(it)).unwrap_or(port))
        };
        let has_login = |port: &str| port.split('/').next().is_some_and(|it| it.contains('@'));
        let is_host = |host: &str| host.chars().all(|c| c.is_alphanumeric() || ".-_:%".contains(c));
        let are_servers = || Options::new(value).is_ok_and(|it| it.servers.iter().all(|at| is_host(&at.host)));
        let is_admin = |port: &str| parse_address(port.trim_end_matches('/'), 0).is_ok_and(|at| is_host(&at.host));
        match self.kind {
            _ if value.is_empty() => Err("has no value"),
            _ if value.contains(|c: char| c.is_control() || c == saved::NO_TEXT) => Err("is not plain text in UTF-8"),
            Kind::Name if value.contains(':') => Err(HAS_PASSWORD),
            Kind::Servers | Kind::Admin if ports().any(has_login) => Err(HAS_PASSWORD),
            Kind::Servers if !are_servers() => refuse_dns_srv(value).and(Err(INVALID_ADDRESSES)),
            Kind::Admin if !ports().all(is_admin) => Err(INVALID_ADDRESSES),
            Kind::Login if !matches!(value, "digest" | "sasl" | "kerberos") => Err("must be digest, sasl or kerberos"),
            Kind::Switch if !matches!(value, "true" | "false") => Err("must be true or false"),
            _ => Ok(()),
        }
    }

    /// The line that sets `value`.
    pub(super) fn line(&self, value: &str) -> String {
        let needs_quotes = unquoted(value) != Ok(value) || value.trim() != value;
        let quote = if !needs_quotes {
            ""
        } else if value.contains('"') {
            "'"
        } else {
            "\""
        };
        format!("{} = {quote}{value}{quote}", self.name)
    }
}

impl Entry {
    /// Whether this is a password file that does not exist. The value may then be the password itself, so it is never
    /// shown.
    pub(super) fn is_missing_password_file(&self) -> bool {
        self.key.kind == Kind::PasswordFile && !Path::new(&self.value).exists()
    }
}

impl Profile {
    /// Parses a profile, expanding `~` to `home`. An error names the file and the line.
    pub(super) fn parse(file: &Path, bytes: &[u8], home: Option<&Path>) -> Result<Profile, String> {
        let mut profile = Profile { file: file.to_owned(), text: saved::text(bytes), entries: Vec::new() };
        for (line, text) in (1..).zip(profile.text.lines().map(str::trim)) {
            if text.is_empty() || text.starts_with(['#', ';']) {
                continue;
            }
            let line_error = |why: String| format!("{}:{line}: {why}", file.display());
            let (key, mut value) = entry(text).map_err(line_error)?;
            if let Some(first) = profile.entry(key.name) {
                return Err(line_error(format!("{} is set in line {} already", key.name, first.line)));
            }
            if key.is_path() {
                let in_home = value.strip_prefix("~/").zip(home).map(|(rest, home)| home.join(rest));
                value = in_home.unwrap_or_else(|| file.with_file_name("").join(&value)).display().to_string();
            }
            profile.entries.push(Entry { key, value, line });
        }
        let is_set = |name| profile.entry(name).filter(|it| it.key.kind != Kind::Switch || it.value == "true");
        match REQUIRED_KEYS
            .iter()
            .find_map(|(name, needed)| Some((is_set(name)?, needed)).filter(|_| is_set(needed).is_none()))
        {
            Some((it, needed)) => Err(format!("{}:{}: {} needs a {needed}", file.display(), it.line, it.key.name)),
            None => Ok(profile),
        }
    }

    pub(super) fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().find(|it| it.key.name == name)
    }

    /// The text with these values; `None` removes a key. All other lines stay as they are.
    pub(super) fn text_with_changes(&self, changes: &[(&'static Key, Option<String>)]) -> String {
        let mut lines: Vec<Option<String>> = self.text.lines().map(|line| Some(line.to_owned())).collect();
        for (key, value) in changes {
            let line = value.as_ref().map(|value| key.line(value));
            match self.entry(key.name) {
                Some(entry) => lines[entry.line - 1] = line,
                None => lines.push(line),
            }
        }
        lines.into_iter().flatten().map(|line| line + "\n").collect()
    }
}

fn entry(line: &str) -> Result<(&'static Key, String), String> {
    let (name, value) = line.split_once('=').ok_or("this is not `key = value`; a comment begins with #")?;
    let name = name.trim().trim_start_matches("--").to_ascii_lowercase().replace('_', "-");
    let Some(key) = KEYS.iter().find(|key| key.name == name) else {
        return Err(match KEYS.iter().find(|key| key.name.strip_suffix("-file") == Some(&name)) {
            Some(key) => format!("a profile must not hold a password; put it into a file, and set {}", key.name),
            None => {
                format!("this key is unknown; the valid keys are {}", KEYS.each_ref().map(|key| key.name).join(", "))
            }
        });
    };
    let with_key_name = |why| format!("{} {why}", key.name);
    let value = unquoted(value.trim()).map_err(with_key_name)?;
    let value = if matches!(key.kind, Kind::Login | Kind::Switch) { value.to_ascii_lowercase() } else { value.into() };
    key.check(&value).map_err(with_key_name)?;
    Ok((key, value))
}

/// A value without its quotes, and without a comment behind it.
fn unquoted(text: &str) -> Result<&str, &'static str> {
    match text.chars().next() {
        Some(quote @ ('"' | '\'')) => match text[1..].split_once(quote) {
            Some((value, rest)) if rest.is_empty() || rest.trim_start().starts_with(['#', ';']) => Ok(value),
            _ => Err("has an unclosed quote, or text after the closing quote"),
        },
        Some('“' | '„' | '‘' | '«') => Err("begins with a typographic quote; write \" or none"),
        _ => {
            let is_comment = |at: &usize| *at == 0 || text[..*at].ends_with(char::is_whitespace);
            let comment = text.match_indices(['#', ';']).map(|(at, _)| at).find(is_comment);
            Ok(text[..comment.unwrap_or(text.len())].trim_end())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(bytes: &[u8]) -> Result<Vec<String>, String> {
        let profile = Profile::parse(Path::new("/p/a.conf"), bytes, Some(Path::new("/home")))?;
        Ok(profile.entries.iter().map(|it| format!("{}={}", it.key.name, it.value)).collect())
    }

    #[test]
    fn a_profile_is_read_as_people_write_and_save_it() {
        let text =
            "# é\n\n Server = a:1, b:2 # both\ntrust_store='my #1.pem'\n--key-store=~/k#1\nlogin=SASL\nkeytab=/k";
        let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
        let utf_16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into(), windows.into_bytes(), utf_16] {
            let wanted =
                ["server=a:1, b:2", "trust-store=/p/my #1.pem", "key-store=/home/k#1", "login=sasl", "keytab=/k"];
            assert_eq!(values(&bytes).unwrap(), wanted);
        }
    }

    #[test]
    fn an_error_names_the_line_and_repeats_nothing() {
        for (line, why) in [
            ("password = hush", "must not hold a password"),
            ("key-store-password = hush", "set key-store-password-file"),
            ("hush", "not `key = value`"),
            ("hush==", "unknown"),
            ("user = super:hush", "must not hold a password"),
            ("admin = http://super:hush@a", "must not hold a password"),
            ("admin = http://a/,http://super:hush@b", "must not hold a password"),
            ("admin = hush:1,b:c", "must be HOST:PORT"),
            ("server = dns-srv://hush", "does not look up DNS SRV records"),
            ("login = hush", "digest, sasl or kerberos"),
            ("user = \"hush", "quote"),
            ("user = # hush", "no value"),
            ("server = hush", "line 1 already"),
            ("key-store = hush", "needs a trust-store"),
        ] {
            let error = values(format!("server = a\n{line}\n").as_bytes()).unwrap_err();
            assert!(error.starts_with("/p/a.conf:2: ") && error.contains(why) && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn a_change_keeps_the_other_lines() {
        let profile = Profile::parse(Path::new("a"), b"# mine\nserver=a\nadmin=b\nlogin=sasl", None).unwrap();
        let changes = [(&KEYS[0], Some("c".into())), (&KEYS[1], None), (&KEYS[2], Some("d #1".into()))];
        assert_eq!(profile.text_with_changes(&changes), "# mine\nserver = c\nlogin=sasl\nuser = \"d #1\"\n");
    }
}
