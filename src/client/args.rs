//! The options of every command that connects to a client port. No password is an argument: all users could see it.

use std::path::PathBuf;
use std::time::Duration;

use clap::value_parser;
use ringkeeper_auth::sasl::{Keytab, User};

use super::{Login, Options, Stores, read_password};

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectArgs {
    /// The client ports of the servers, with commas between them; a path behind them becomes the root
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
    /// How long the ensemble keeps the session when it hears nothing
    #[arg(long, global = true, default_value_t = 30, value_parser = value_parser!(u64).range(1..=86_400), value_name = "SECONDS")]
    session_timeout: u64,
    /// How long to wait for a server that serves
    #[arg(long, global = true, default_value_t = 10, value_parser = value_parser!(u64).range(1..=86_400), value_name = "SECONDS")]
    connect_timeout: u64,
    #[command(flatten)]
    stores: Stores,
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
    /// How to log in; sasl is DIGEST-MD5
    #[arg(long, global = true, env = "RINGKEEPER_LOGIN", value_enum, default_value_t = Method::Digest, value_name = "HOW")]
    login: Method,
    /// Kerberos: the user's key; without it the tickets of kinit are used
    #[arg(long, global = true, env = "RINGKEEPER_KEYTAB", value_name = "FILE")]
    keytab: Option<PathBuf>,
    /// Kerberos: the server's principal, or its part before the host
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
    #[doc(hidden)]
    pub const DEFAULT_SERVER: &str = "127.0.0.1:2181";

    /// Whether [`ConnectArgs::options`] can be called again: a pipe gives its content only once.
    #[doc(hidden)]
    pub fn is_rereadable(&self) -> bool {
        self.stores.files().chain(&self.login.password_file).all(|it| it.is_file())
    }

    /// Reads the files that the options name. Errors: what is wrong with which option.
    pub fn options(&self) -> Result<Options, String> {
        let mut stores = self.stores.clone();
        stores.open()?;
        Ok(Options {
            tls: stores.client,
            login: self.login.read()?,
            session_timeout: Duration::from_secs(self.session_timeout),
            connect_timeout: Duration::from_secs(self.connect_timeout),
            ..Options::new(&self.server)?
        })
    }
}

impl LoginArgs {
    /// Reads the password. Errors: what is wrong with which option.
    pub fn read(&self) -> Result<Option<Login>, String> {
        Ok(Some(match (self.login, &self.user) {
            (Method::Kerberos, principal) => Login::Kerberos {
                keytab: self.keytab.clone().map(|file| Keytab { file, principal: principal.clone() }),
                service: self.server_principal.clone(),
            },
            (Method::Digest, Some(name)) => Login::Digest(self.with_password(name)?),
            (Method::Sasl, Some(name)) => Login::Sasl(self.with_password(name)?),
            (Method::Digest, None) if self.password_file.is_none() => return Ok(None),
            (_, None) => return Err("the login has no name; give --user".to_owned()),
        }))
    }

    fn with_password(&self, name: &str) -> Result<User, String> {
        let password = match &self.password_file {
            Some(file) => read_password(file)?,
            None => std::env::var("RINGKEEPER_PASSWORD").map_err(|_| {
                format!("user {name} has no password; give --password-file, or set RINGKEEPER_PASSWORD")
            })?,
        };
        Ok(User::new(name, &password))
    }
}
