//! The options of every command that connects to a client port.
//!
//! Passwords come from files or environment variables, because every user of a host can see a command's arguments.

use std::path::PathBuf;
use std::time::Duration;

use ringkeeper_auth::sasl::{Keytab, User};
use ringkeeper_sys::gssapi;

use ringkeeper_client::{Login, Options, Stores, read_password};

use super::time_flags;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectArgs {
    /// Client addresses of the servers, separated by commas; an optional /PATH at the end is the chroot
    #[arg(
        short,
        long,
        global = true,
        env = "RINGKEEPER_SERVER",
        default_value = ConnectArgs::DEFAULT_SERVER,
        value_name = "HOST:PORT"
    )]
    pub server: String,
    #[command(flatten)]
    login: LoginArgs,
    /// Session timeout to request, like 30s or 2m
    #[arg(long, global = true, default_value = "30s", value_parser = time_flags::timeout, value_name = "TIME")]
    session_timeout: Duration,
    /// How long to wait for a server that accepts sessions, like 500ms or 10s
    #[arg(long, global = true, default_value = "10s", value_parser = time_flags::timeout, value_name = "TIME")]
    connect_timeout: Duration,
    #[command(flatten)]
    stores: Stores,
}

// A command that gives the flag a narrower meaning replaces its help, with `mut_arg`.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(skip)]
pub struct AdminArg {
    /// Admin addresses of members, separated by commas [default: found from --server, usually port 8080]
    #[arg(id = "admin", long = "admin", env = "RINGKEEPER_ADMIN", value_name = "HOST:PORT")]
    pub list: Option<String>,
}

#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Connection")]
pub struct LoginArgs {
    /// Log in as this user; the password is in --password-file or in RINGKEEPER_PASSWORD
    #[arg(long, global = true, env = "RINGKEEPER_USER", value_name = "NAME")]
    user: Option<String>,
    /// A file with the user's password
    #[arg(long, global = true, env = "RINGKEEPER_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Authentication method; sasl is DIGEST-MD5
    #[arg(long, global = true, env = "RINGKEEPER_LOGIN", value_enum, default_value_t = Method::Digest, value_name = "HOW")]
    login: Method,
    /// Kerberos: the user's keytab [default: the ticket cache of kinit]
    #[arg(long, global = true, env = "RINGKEEPER_KEYTAB", value_name = "FILE")]
    keytab: Option<PathBuf>,
    /// Kerberos: the server's principal, or only its service name
    #[arg(long, global = true, default_value = "zookeeper", value_name = "NAME")]
    server_principal: String,
}

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
enum Method {
    #[default]
    Digest,
    Sasl,
    Kerberos,
}

impl ConnectArgs {
    pub const DEFAULT_SERVER: &str = "127.0.0.1:2181";

    /// Whether [`ConnectArgs::options`] can be called again. That is true if all stores and password files are regular
    /// files. A pipe can be read only once.
    pub fn is_rereadable(&self) -> bool {
        self.stores.files().chain(&self.login.password_file).all(|it| it.is_file())
    }

    /// Builds the client's options, and reads the key store, trust store and password files. An error names the bad
    /// option or file.
    pub fn options(&self) -> Result<Options, String> {
        let mut stores = self.stores.clone();
        stores.open()?;
        Ok(Options {
            tls: stores.client,
            login: self.login.read()?,
            session_timeout: self.session_timeout,
            connect_timeout: self.connect_timeout,
            ..Options::new(&self.server)?
        })
    }
}

impl LoginArgs {
    /// Builds the login, and reads its password. Returns `None` if no login was requested.
    pub fn read(&self) -> Result<Option<Login>, String> {
        // Without a keytab, Kerberos uses the tickets that `kinit` has cached. Fail if they belong to another user than
        // `--user`. A short name such as `alice` matches `alice@REALM` and `alice/host@REALM`. For any other name,
        // `check_cache_owner` compares the whole principal.
        if let (Method::Kerberos, Some(user), None) = (self.login, &self.user, &self.keytab)
            && let Ok(owner) = gssapi::logged_in_principal(None)
            && owner.split(['/', '@']).next() != Some(user)
        {
            gssapi::check_cache_owner(&owner, user).map_err(|why| format!("{why}; correct --user, or run kinit"))?;
        }
        Ok(Some(match (self.login, &self.user) {
            (Method::Kerberos, principal) => Login::Kerberos {
                keytab: self.keytab.clone().map(|file| Keytab { file, principal: principal.clone() }),
                service: self.server_principal.clone(),
            },
            (Method::Digest, Some(name)) => Login::Digest(self.with_password(name)?),
            (Method::Sasl, Some(name)) => Login::Sasl(self.with_password(name)?),
            (_, None) if self.keytab.is_some() => return Err("--keytab needs --login kerberos".to_owned()),
            (Method::Digest, None) if self.password_file.is_none() => return Ok(None),
            (_, None) => return Err("the login needs a user name; give --user".to_owned()),
        }))
    }

    fn with_password(&self, name: &str) -> Result<User, String> {
        let password = match &self.password_file {
            Some(file) => read_password(file)?,
            None => {
                std::env::var("RINGKEEPER_PASSWORD").ok().or_else(|| container_password(name)).ok_or_else(|| {
                    format!("user {name} has no password; give --password-file, or set RINGKEEPER_PASSWORD")
                })?
            }
        };
        Ok(User::new(name, &password))
    }
}

/// Finds the password of `user` in the environment variables that configure a server's container.
fn container_password(user: &str) -> Option<String> {
    let name = match user {
        "super" => "RINGKEEPER_SUPER_PASSWORD",
        _ if std::env::var("ZOO_CLIENT_USER").is_ok_and(|it| it == user) => "ZOO_CLIENT_PASSWORD",
        _ => return None,
    };
    let in_file = std::env::var_os(format!("{name}_FILE")).and_then(|file| read_password(file.as_ref()).ok());
    in_file.or_else(|| std::env::var(name).ok())
}
