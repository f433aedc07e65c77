//! `ringkeeper backup save`: downloads a snapshot from a member, checks it on the way, and writes it to a file or a
//! pipe.
//!
//! A file is first written under a temporary name, as a *draft*, and renamed once it is complete. It never destroys
//! an earlier file that may have the only copy of some data.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Read, Write};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringkeeper_client::Options;
use ringkeeper_remote::codes::Code;
use ringkeeper_remote::http::{Otherwise, Sender, Transfer};
use ringkeeper_sys::durable::{self, Draft};
use ringkeeper_wire::base::{WallMs, Zxid};

use super::follow::{self, FollowArgs};
use super::members::{Member, MemberArgs, Members, unanswered, unsent};
use super::progress::Meter;
use super::succession::Succession;
use super::{is_stdio, print_stderr, print_stdout, rotation, with_path};
use crate::error::{CommandError, Outcome};
use crate::operate::with_progress;
use crate::text::size;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct SaveArgs {
    /// The file to write; - is standard output. An earlier backup is replaced only by a later state of the same data
    #[arg(required_unless_present = "follow", conflicts_with_all = ["follow", "keep", "keep_size", "give_up"])]
    file: Option<PathBuf>,

    /// Treat FILE as a directory: add a verified backup to it, and keep the newest COUNT backups of this ensemble
    #[arg(long, value_name = "COUNT", conflicts_with = "follow")]
    rotate: Option<NonZeroUsize>,

    /// Continuously save every transaction to this directory, until the command is stopped
    #[arg(long, value_name = "DIR")]
    follow: Option<PathBuf>,

    #[command(flatten)]
    limits: FollowArgs,

    #[command(flatten)]
    members: MemberArgs,
}

pub(super) fn run(args: &SaveArgs) -> Outcome {
    let mut members = Members::new(&args.members)?;
    let Some(path) = &args.file else {
        let directory = args.follow.as_deref().expect("clap demands one of the two");
        return Err(follow::run(directory, &args.limits, members).or_code("RK7016"));
    };
    let rotation = args.rotate.map(|count| (path, count.get()));
    if rotation.is_some() {
        durable::create_durably(path).map_err(with_path(path))?;
    }
    let path = &if rotation.is_some() { path.join(rotation::UNVERIFIED) } else { path.clone() };
    let mut output = Output::open(path)?;
    let is_file = matches!(output, Output::Draft(_));
    let kept_notice = if is_file && path.exists() { "; the earlier backup is unchanged" } else { "" };
    let saved =
        download_from_any(&mut members, &mut output, |_| true).map_err(|fault| fault.explain(path, kept_notice))?;
    if let (Output::Draft(draft), None) = (&output, rotation) {
        protect_earlier(draft, &saved).map_err(|why| why.about(format!("no backup was saved{kept_notice}")))?;
    }
    output.finish().map_err(with_path(path))?;
    let path = &rotation.map_or(Ok(path.clone()), |(dir, count)| rotation::rotate(dir, &saved, count))?;
    let Saved { bytes, zxid, member, .. } = saved;
    let destination = if is_stdio(path) { "standard output".into() } else { path.display().to_string() };
    let line = format!(
        "Saved {} at zxid {zxid} from {member} to {destination}. The backup is from {}.",
        size(bytes as i64),
        member.ensemble()
    );
    // The backup itself may be on standard output.
    if is_file {
        print_stdout(&line)
    } else {
        print_stderr(&line)
    }
    Ok(())
}

/// Fails if the draft must not take the name of the earlier file. Gives that file a second name if it must stay.
fn protect_earlier(draft: &Draft, saved: &Saved) -> Outcome {
    let path = draft.path();
    let refusal = |why: String| {
        Err(CommandError::new("RK7030", why).hint(
            "if the servers have lost their data, restore that backup; otherwise move it away, or name another file",
        ))
    };
    let (name, member) = (path.display(), &saved.member);
    let succession = Succession::of(path, draft.file()).map_err(|why| why.to_string())?;
    match &succession {
        Succession::Continues => return Ok(()),
        Succession::Foreign(ensemble) => {
            let own = member.ensemble();
            return refusal(format!(
                "{name} has the data of another ensemble: it is from {ensemble}, and {member} is in {own}"
            ));
        }
        Succession::Precedes(zxid) => {
            return refusal(format!(
                "{name} is newer than the servers' data: it has zxid {zxid}, and {member} has {}",
                saved.zxid
            ));
        }
        Succession::Branches | Succession::Emptied | Succession::Unreadable(_) => {}
    }
    let mut names = (1..).map(|number| path.with_added_extension(format!("kept-{number}")));
    let kept = names.find(|it| it.symlink_metadata().is_err()).expect("the numbers do not end");
    // With a link, the path names a backup at every moment. Some file systems have no links.
    fs::hard_link(path, &kept).or_else(|_| durable::rename(path, &kept)).map_err(with_path(&kept))?;
    warn_of_kept(&succession, &kept);
    Ok(())
}

pub(super) fn warn_of_kept(succession: &Succession, kept: &Path) {
    let why = match succession {
        Succession::Unreadable(why) => format!("the earlier file is not a readable backup ({why})"),
        Succession::Emptied => "the servers have none of the earlier backup's znodes left".to_owned(),
        _ => "the earlier backup may have writes that the servers do not have".to_owned(),
    };
    print_stderr(&format!("warning: {why}, so it is kept as {} [RK7031]", kept.display()));
}

pub(super) struct Saved {
    pub bytes: u64,
    pub zxid: Zxid,
    /// The member's clock when the download began. The snapshot contains no change after this time.
    pub time: WallMs,
    pub member: Member,
}

pub(super) enum Fault {
    /// The download failed, but another member or a later attempt may succeed. Holds the members' error codes.
    Source(CommandError, Vec<Code>),
    Output(io::Error),
}

impl Fault {
    fn source(why: impl Into<CommandError>) -> Fault {
        Fault::Source(why.into(), Vec::new())
    }

    fn explain(self, path: &Path, kept_notice: &str) -> CommandError {
        match self {
            Fault::Source(why, _) => why.about(format!("no backup was saved{kept_notice}")),
            Fault::Output(error) if is_stdio(path) => format!("no backup was saved: standard output: {error}").into(),
            Fault::Output(error) => format!("no backup was saved{kept_notice}: {}", with_path(path)(error)).into(),
        }
    }
}

pub(super) enum Output {
    Draft(Draft),
    /// Standard output, a named pipe or a device. What is written cannot be taken back.
    Stream {
        file: File,
        has_written: bool,
    },
}

impl Output {
    /// Call this before requesting the snapshot, so that a wrong path causes no work on the server.
    pub(super) fn open(path: &Path) -> Result<Output, String> {
        let stream = |file: io::Result<File>| match file.map_err(with_path(path))? {
            file if file.is_terminal() => {
                Err("a backup is not written to a terminal; name a file, or pipe it".to_owned())
            }
            file => Ok(Output::Stream { file, has_written: false }),
        };
        match path.metadata() {
            _ if is_stdio(path) => stream(ringkeeper_sys::output::file()),
            Ok(found) if found.is_dir() => {
                Err(with_path(path)("this is a directory; name a file, or give --rotate or --follow"))
            }
            Ok(found) if !found.is_file() => stream(OpenOptions::new().write(true).open(path)),
            // Replace the target of a symbolic link, and keep the link.
            Ok(_) => path.canonicalize().and_then(|path| draft(&path)).map(Output::Draft).map_err(with_path(path)),
            Err(_) => draft(path).map(Output::Draft).map_err(with_path(path)),
        }
    }

    /// Discards the output so far. Returns false for a stream that has already been written to.
    fn rewind(&mut self) -> io::Result<bool> {
        match self {
            Output::Draft(draft) => draft.file().set_len(0).map(|()| true),
            Output::Stream { has_written, .. } => Ok(!*has_written),
        }
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Output::Draft(draft) => draft.file().write_all(bytes),
            Output::Stream { file, has_written } => {
                *has_written |= !bytes.is_empty();
                file.write_all(bytes)
            }
        }
    }

    pub(super) fn finish(self) -> io::Result<()> {
        match self {
            Output::Draft(draft) => draft.finish(),
            Output::Stream { .. } => Ok(()),
        }
    }
}

/// Creates and locks a draft with a unique name. Removes unlocked drafts, which killed commands have left.
fn draft(path: &Path) -> io::Result<Draft> {
    if path.file_name().is_none() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return Err(io::Error::other("this is not the name of a file"));
    }
    let stem = durable::temporary(&std::path::absolute(path)?);
    let name = format!("{}.", stem.file_name().unwrap_or_default().display());
    for entry in stem.parent().into_iter().flat_map(fs::read_dir).flatten().flatten() {
        let is_draft = |suffix: &str| suffix.len() == 16 && u64::from_str_radix(suffix, 16).is_ok();
        if entry.file_name().to_string_lossy().strip_prefix(&name).is_some_and(is_draft)
            && entry.file_type().is_ok_and(|kind| kind.is_file())
            && File::open(entry.path()).is_ok_and(|file| file.try_lock_shared().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
    let temporary = stem.with_file_name(format!("{name}{:016x}", ringkeeper_sys::random::seed()));
    let draft =
        Draft::open(path, temporary, durable::private().truncate(false).read(true).append(true).create_new(true))?;
    // The lock keeps other commands from removing this draft. If the file system has no locks, their attempt to lock it
    // fails too, so they leave it alone.
    let _ = draft.file().try_lock();
    Ok(draft)
}

/// Tries each member that `is_eligible`, until a download succeeds. The caller must then call [`Output::finish`].
pub(super) fn download_from_any(
    members: &mut Members,
    output: &mut Output,
    is_eligible: fn(&Member) -> bool,
) -> Result<Saved, Fault> {
    let (options, idle_timeout, mut errors) = (members.ensemble.options.clone(), members.idle_timeout, Vec::new());
    let mut all_codes = Vec::new();
    for member in members.sources(is_eligible).map_err(|why| Fault::Source(why, Vec::new()))? {
        match download(&options, idle_timeout, &member, output) {
            Err(Fault::Source(why, codes)) => {
                errors.push(why.about(&member));
                all_codes.extend(codes);
            }
            done => return done,
        }
        if !output.rewind().map_err(Fault::Output)? {
            errors.push("the output is incomplete, so discard what was written".into());
            break;
        }
    }
    let why = CommandError::join(errors, "; ").unwrap_or("no serving member can provide a current snapshot".into());
    Err(Fault::Source(why, all_codes))
}

fn download(options: &Options, idle_timeout: Duration, member: &Member, output: &mut Output) -> Result<Saved, Fault> {
    let target = format!("{}/snapshot?streaming=true&onDisk=false", member.facts.commands);
    let mut transfer = Transfer::get(Sender::User(Otherwise::Warn), options, &member.address, &target, idle_timeout)
        .map_err(|error| Fault::source(unsent(error)))?;
    let head = with_progress(&format!("{member} is taking a snapshot"), || transfer.head());
    let (head, time) = (head.map_err(|error| Fault::source(unanswered(error)))?, member.time());
    let total = head.header("snapshot_size").and_then(|bytes| bytes.parse::<u64>().ok());
    let (200, Some(total)) = (head.status, total) else {
        let why = transfer.refusal(&head);
        let code = head.code(&why);
        let hint = match head.status {
            401 | 403 => " (log in as the super user, with --user and --password-file)",
            _ if code == Code::UnknownCommand => " (it needs ZooKeeper 3.9 or ringkeeper)",
            _ => "",
        };
        let why = CommandError::from(format!("{why}{hint}")).about_credentials(matches!(head.status, 401 | 403));
        return Err(Fault::Source(why, vec![code]));
    };
    let meter = Meter::new("saving".to_owned(), Some(total));
    let mut copy = Tee { transfer: transfer.take(total), output, meter, output_error: None, has_ended: false };
    let checked = ringkeeper_convert::backup::check(&mut copy);
    let bytes = copy.meter.bytes;
    let zxid = match (checked, copy.output_error) {
        (_, Some(error)) => return Err(Fault::Output(error)),
        _ if copy.has_ended && bytes < total => Err(format!("the connection ended after {bytes} of {total} bytes")),
        (checked, _) => checked.map_err(|why| format!("after {bytes} of {total} bytes: {why}")),
    };
    let zxid = zxid.map_err(Fault::source)?;
    // Apache ZooKeeper's snapshots are fuzzy: writes continue while it takes one.
    if let Some(began) = head.header("last_zxid").filter(|began| **began != zxid.to_string()) {
        print_stderr(&format!(
            "warning: {member} wrote this snapshot while its data changed from zxid {began} to {zxid}, \
             so it may have only some of these changes [RK7012]"
        ));
    }
    Ok(Saved { bytes, zxid, time, member: member.clone() })
}

/// A reader that also copies every byte to `output`.
struct Tee<'a> {
    transfer: io::Take<Transfer>,
    output: &'a mut Output,
    meter: Meter,
    output_error: Option<io::Error>,
    /// `transfer` has reported the end of its data.
    has_ended: bool,
}

impl Read for Tee<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.transfer.read(into)?;
        self.has_ended |= count == 0 && !into.is_empty();
        self.meter.add(count);
        if let Err(error) = self.output.write(&into[..count]) {
            self.output_error = Some(error);
            return Err(io::ErrorKind::Other.into());
        }
        Ok(count)
    }
}
