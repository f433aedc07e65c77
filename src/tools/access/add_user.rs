//! `access add-user`: writes the hash of a user's password into an access file.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use clap::Args;
use ringkeeper_config::access::{FILE_BYTES_MAX, check_user_name, parse, with_user};
use ringkeeper_config::assemble::assemble_all;
use ringkeeper_config::{Machine, Outside, Request};
use ringkeeper_state::tree::auth::{DigestAlg, digest_id};
use ringkeeper_sys::durable::Draft;
use ringkeeper_sys::{errln, outln};
use rustix::fs::{XattrFlags, fsetxattr, getxattr};

const ALGORITHM_KEY: &str = "DigestAuthenticationProvider.digestAlg";

#[derive(Debug, Args)]
pub(super) struct AddUserArgs {
    /// The access file; created with mode 600 if it does not exist.
    file: PathBuf,

    /// The user's name.
    name: String,

    /// A file with the password [default: RINGKEEPER_PASSWORD, a hidden prompt, or standard input].
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// Use the hash algorithm of this zoo.cfg (DigestAuthenticationProvider.digestAlg) [default: SHA-1].
    #[arg(long, value_name = "ZOO_CFG")]
    config: Option<PathBuf>,
}

pub(super) fn run(args: &AddUserArgs) -> Result<(), String> {
    let (name, file_name) = (&args.name, args.file.display());
    check_user_name(name).map_err(|remedy| format!("the user's name is invalid; {remedy}"))?;
    let algorithm = args.config.as_deref().map(algorithm_of).transpose()?.unwrap_or_default();
    let password = super::password::get(args.password_file.as_deref())?;
    // `id` has the form `name:hash`. The file stores only the hash.
    let id = digest_id(algorithm, format!("{name}:{password}").as_bytes());

    let with_path = |error: io::Error| format!("{file_name}: {error}");
    let target = resolve_symlinks(&args.file).map_err(with_path)?;
    // Two concurrent commands must not lose a user. The file itself is replaced, so the lock is on its directory.
    // NFS cannot lock a directory, and the command works without the lock there.
    let _lock = File::open(target.parent().unwrap_or(&target)).and_then(|folder| folder.lock().map(|()| folder));
    let old_contents = match Machine.read_start(&target, FILE_BYTES_MAX + 1) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(read.map_err(with_path)?),
    };
    let edited = with_user(&args.file, old_contents.as_deref().unwrap_or_default(), name, &id[name.len() + 1..]);
    let edited = edited.map_err(|error| error.to_string())?;
    if edited.has_other_algorithm && args.config.is_none() {
        return Err(format!("{file_name} has hashes that are not SHA-1; name the server's zoo.cfg with --config"));
    }
    // A `Draft` is a temporary file. `finish_with` fills it, and renames it over the target.
    let draft = Draft::fresh(&target).map_err(|error| format!("cannot create a file beside {file_name}: {error}"))?;
    if old_contents.is_some() {
        copy_permissions(&target, draft.file())
            .map_err(|error| format!("cannot keep the owner and mode of {file_name}: {error}; run this as root"))?;
    }
    draft.finish_with(edited.text.as_bytes()).map_err(with_path)?;
    // If root created the file, give it to the service's user, or print advice on how to make it readable.
    if old_contents.is_none()
        && let Some(advice) = crate::service::give_secrets(&[target])
    {
        errln!("{advice}");
    }

    match (old_contents.is_some(), edited.was_listed) {
        (false, _) => outln!("Created {file_name} with user {name}. Only its owner can read it."),
        (true, false) => outln!("Added user {name} to {file_name}."),
        (true, true) => outln!("Changed the password of user {name} in {file_name}."),
    }
    match parse(&args.file, edited.text.as_bytes(), algorithm) {
        Ok(_) => errln!("Copy the file to every member, and send each one SIGHUP."),
        Err(error) => errln!("Warning: a server would not accept the file yet: {error}"),
    }
    Ok(())
}

/// Reads the digest algorithm from a zoo.cfg. Errors in other settings are ignored: the file may be for another host.
fn algorithm_of(zoo_cfg: &Path) -> Result<DigestAlg, String> {
    let (config, errors) = assemble_all(&Request::file(zoo_cfg), &Machine);
    // The list of settings is empty only if the file could not be read or parsed at all.
    let is_unparsed = config.effective.is_empty();
    let error =
        errors.iter().find(|error| is_unparsed || error.key.as_deref().is_some_and(|key| key.ends_with(ALGORITHM_KEY)));
    error.map_or(Ok(config.auth.rules.digest_alg), |error| Err(error.to_string()))
}

/// Resolves symbolic links, so that the link stays and its target is replaced.
fn resolve_symlinks(file: &Path) -> io::Result<PathBuf> {
    let is_new = file.symlink_metadata().is_err() && file.file_name().is_some();
    if is_new { std::path::absolute(file) } else { file.canonicalize() }
}

fn copy_permissions(from: &Path, to: &File) -> io::Result<()> {
    const POSIX_ACL: &str = "system.posix_acl_access";
    let old = fs::metadata(from)?;
    fchown(to, Some(old.uid()), Some(old.gid()))?;
    let mut acl = vec![0_u8; 1 << 16];
    if let Ok(length) = getxattr(from, POSIX_ACL, &mut acl[..]) {
        fsetxattr(to, POSIX_ACL, &acl[..length], XattrFlags::empty())?;
    }
    to.set_permissions(old.permissions())
}
