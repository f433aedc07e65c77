//! `super-user`: creates the password of the digest user `super`, and adds its hash to zoo.cfg.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ringkeeper_client::read_password;
use ringkeeper_config::assemble::assemble_all;
use ringkeeper_config::{Machine, Request, value_in};
use ringkeeper_state::tree::auth::{DigestAlg, digest_id};
use ringkeeper_sys::durable::Draft;
use ringkeeper_sys::{errln, outln};
use ringkeeper_wire::base::saved;

use crate::operate::with_path;

const KEY: &str = "DigestAuthenticationProvider.superDigest";

#[derive(Clone, Debug, Args)]
pub struct SuperUserArgs {
    /// The password file; created with a random password if it does not exist.
    pub password_file: PathBuf,

    /// Configuration files to add the setting to [default: print the setting].
    #[arg(value_name = "ZOO_CFG")]
    pub zoo_cfgs: Vec<PathBuf>,
}

/// Changes no file if any zoo.cfg already has a super user with another password.
pub fn run(args: &SuperUserArgs) -> Result<(), String> {
    let file = &args.password_file;
    let is_new = !file.try_exists().map_err(with_path(file))?;
    let password = if is_new { super::new_secret() } else { read_password(file)? };
    if password.is_empty() || password.contains('\n') {
        return Err(format!("{} is not a password file: it must have exactly one line", file.display()));
    }
    let digest = |hash: DigestAlg| digest_id(hash, format!("super:{password}").as_bytes());
    args.zoo_cfgs.iter().try_for_each(|zoo_cfg| line_to_append(zoo_cfg, digest).map(drop))?;
    if is_new {
        let draft = Draft::open(
            file,
            file.with_added_extension("tmp"),
            File::options().write(true).create_new(true).mode(0o600),
        );
        draft.and_then(|draft| draft.finish_with(format!("{password}\n").as_bytes())).map_err(with_path(file))?;
    }
    for zoo_cfg in &args.zoo_cfgs {
        let text = line_to_append(zoo_cfg, digest)?;
        let opened = File::options().append(true).open(zoo_cfg);
        opened.and_then(|mut opened| opened.write_all(text.as_bytes())).map_err(with_path(zoo_cfg))?;
        outln!("{} now defines the super user. This takes effect when the server next starts.", zoo_cfg.display());
    }
    if args.zoo_cfgs.is_empty() {
        outln!("{KEY}={}", digest(DigestAlg::default()));
    }
    errln!("Log in with --user super --password-file {}", file.display());
    Ok(())
}

/// The line to append to `zoo_cfg`. Empty if the setting is already there.
fn line_to_append(zoo_cfg: &Path, digest: impl Fn(DigestAlg) -> String) -> Result<String, String> {
    let bytes = fs::read(zoo_cfg).map_err(with_path(zoo_cfg))?;
    // Ignore errors in other settings: the file may be unfinished, or meant for another host.
    let config = assemble_all(&Request::file(zoo_cfg), &Machine).0;
    let (wanted, name) = (digest(config.auth.rules.digest_alg), zoo_cfg.display());
    let text = format!("{}{KEY}={wanted}\n", if bytes.ends_with(b"\n") { "" } else { "\n" });
    match config.auth.rules.super_digest {
        Some(existing) if existing == wanted => Ok(String::new()),
        Some(_) => {
            let place = config.effective.iter().find(|it| it.key == KEY).and_then(|it| it.place.as_ref());
            let place = place.map_or_else(|| name.to_string(), ToString::to_string);
            Err(format!("{place} has a super user with another password: remove {KEY} first"))
        }
        // Parse the file with the line appended, to verify that a server would read the new setting.
        None if value_in(&[&bytes, text.as_bytes()].concat(), KEY) == Some(wanted) => Ok(text),
        None => {
            let why =
                saved::byte_order_mark(&bytes).map_or("ends in a continued line".to_owned(), |mark| mark.to_string());
            Err(format!(
                "{name} {why}, so no line can be added: run this command without that file, and add the printed line by hand"
            ))
        }
    }
}
