//! Reads the directory of a continuous backup (`backup save --follow`), and rebuilds the state at a given time or zxid.
//!
//! Each part of the backup has two files, such as `00000001.snapshot` and `00000001.log`, and can be restored alone.
//! The log is created last and deleted first, so a part exists exactly as long as its log does.
//!
//! An empty file such as `00000001.kept` exempts a part from the retention limits.
//!
//! Each log has a header, [`LogHeader`]. It holds the snapshot's `zxid` and `time`, and the last zxid of the previous
//! part. Its flag `continues_previous` means that no transaction is missing between the two parts.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use ringkeeper_history::moment::Moment;
use ringkeeper_wire::base::WallMs;

use super::contents::Contents;
use super::log::{Frame, LogError, LogHeader, LogReader, entries};
use super::progress::{Meter, Metered};
use super::{print_stderr, with_path};
use crate::error::{CommandError, Explain, Outcome};
use crate::operate::records::utc;

/// The error code for a backup that is intact, but does not cover the requested moment.
pub(super) const NOT_COVERED: &str = "RK7018";

/// The clocks of two members may differ by this much without causing a warning.
const CLOCK_SKEW_MAX_MS: i64 = 5000;

#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub directory: &'a Path,
    pub number: u64,
}

/// The result of loading a part's snapshot and applying its log.
pub(super) struct Replayed {
    pub start: LogHeader,
    pub contents: Contents,
    pub transactions: u64,
    /// The log continues after the requested moment.
    pub has_more: bool,
    /// Why the log could not be read to its end: damage, or an unfinished last write.
    pub log_error: Option<LogError>,
    /// The times before and after the first backward jump of the clock.
    pub clock_jump: Option<(WallMs, WallMs)>,
}

/// The files that end with `.extension`, oldest first.
pub(super) fn list_parts<'a>(directory: &'a Path, extension: &str) -> io::Result<Vec<Part<'a>>> {
    let mut parts = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let digits = name.to_str().and_then(|name| name.strip_suffix(extension)?.strip_suffix('.'));
        let number = digits.and_then(|digits| digits.parse::<u32>().ok().filter(|it| format!("{it:08}") == digits));
        parts.extend(number.map(|number| Part { directory, number: number.into() }));
    }
    parts.sort_by_key(|part| part.number);
    Ok(parts)
}

fn damaged(path: &Path, why: impl Display) -> CommandError {
    CommandError::new("RK7011", why).about(path.display())
}

/// Lists the parts, oldest first. Fails if there are none.
pub(super) fn parts(directory: &Path) -> Outcome<Vec<Part<'_>>> {
    match list_parts(directory, "log").map_err(with_path(directory))? {
        parts if parts.is_empty() => Err(super::rotation::no_backup(directory)),
        parts => Ok(parts),
    }
}

/// Warns if the newest snapshot has no log. Such a snapshot is ignored, so a restore may give an older state.
pub(super) fn lone_snapshot_warning(directory: &Path) -> Result<Option<String>, String> {
    let lone =
        list_parts(directory, "snapshot").map_err(with_path(directory))?.pop().filter(|part| !part.log().exists());
    Ok(lone.map(|part| {
        let file = part.snapshot();
        format!(
            "warning: {} has no log yet, or has lost it, and is left out; name that file to restore it",
            file.display()
        )
    }))
}

impl Part<'_> {
    pub(super) fn snapshot(&self) -> PathBuf {
        self.directory.join(format!("{:08}.snapshot", self.number))
    }

    pub(super) fn log(&self) -> PathBuf {
        self.directory.join(format!("{:08}.log", self.number))
    }

    pub(super) fn kept_mark(&self) -> PathBuf {
        self.directory.join(format!("{:08}.kept", self.number))
    }

    pub(super) fn is_kept(&self) -> bool {
        self.kept_mark().exists()
    }

    pub(super) fn bytes(&self) -> u64 {
        [self.snapshot(), self.log()].iter().flat_map(fs::metadata).map(|found| found.len()).sum()
    }

    pub(super) fn open(&self) -> Outcome<LogReader<BufReader<Metered<File>>>> {
        let path = self.log();
        let file = File::open(&path).map_err(with_path(&path))?;
        let meter = Meter::new(format!("reading {}", path.display()), file.metadata().ok().map(|it| it.len()));
        LogReader::open(BufReader::new(Metered(file, meter))).map_err(|why| damaged(&path, why))
    }

    pub(super) fn header(&self) -> Outcome<LogHeader> {
        Ok(self.open()?.start)
    }

    /// Loads the snapshot and applies the log, up to `until` or to the first damaged or incomplete frame. Every digest
    /// is compared.
    pub(super) fn replay(&self, until: Option<Moment>) -> Outcome<Replayed> {
        let mut log = self.open()?;
        let (start, mut contents) = (log.start, Contents::load(&self.snapshot())?);
        contents.compare_digests().about(self.snapshot().display())?;
        if contents.zxid != start.zxid {
            let (found, wanted) = (contents.zxid, start.zxid);
            return Err(damaged(&self.snapshot(), format!("it has zxid {found}, but its log starts after {wanted}")));
        }
        contents.time = Some(start.time);
        let mut replayed =
            Replayed { start, contents, transactions: 0, has_more: false, log_error: None, clock_jump: None };
        while !replayed.has_more {
            match log.next() {
                Ok(Some(frame)) => replayed.apply_frame(&frame, until).map_err(|why| damaged(&self.log(), why))?,
                end => return Ok(Replayed { log_error: end.err(), ..replayed }),
            }
        }
        Ok(replayed)
    }
}

impl Replayed {
    /// Applies a frame of the log. A time frame states that nothing else was committed until that time.
    fn apply_frame(&mut self, frame: &Frame, until: Option<Moment>) -> Result<(), String> {
        match frame {
            Frame::Time(time) => {
                self.detect_clock_jump(*time);
                self.contents.time = Some(*time);
            }
            Frame::Records(records) => {
                for entry in entries(records) {
                    let entry = entry?;
                    self.has_more = until.is_some_and(|until| until.is_before(entry.header.zxid, entry.header.time));
                    if self.has_more {
                        break;
                    }
                    // The part's start time was taken after the snapshot, so the first transaction may be older than
                    // that time. Do not mistake this for a clock that went back.
                    if self.contents.time != Some(self.start.time) {
                        self.detect_clock_jump(entry.header.time);
                    }
                    self.contents.apply(&entry)?;
                    self.transactions += 1;
                }
            }
        }
        Ok(())
    }

    /// Records a clock jump if `time` is more than `CLOCK_SKEW_MAX_MS` before the time of the current state.
    fn detect_clock_jump(&mut self, time: WallMs) {
        let before = self.contents.time.filter(|before| before.0.saturating_sub(time.0) > CLOCK_SKEW_MAX_MS);
        self.clock_jump = self.clock_jump.or(before.map(|before| (before, time)));
    }

    /// Whether the log extends at least to `moment`.
    fn reaches(&self, moment: Moment) -> bool {
        self.has_more
            || match moment {
                Moment::Time(time) => self.contents.time >= Some(time),
                Moment::Zxid(zxid) => self.contents.zxid >= zxid,
            }
    }

    pub(super) fn clock_warning(&self) -> Option<String> {
        let (from, to) = self.clock_jump?;
        Some(format!(
            "the servers' clock went back from {} to {}; to restore a state in that interval, give a zxid",
            utc(from),
            utc(to)
        ))
    }
}

impl LogHeader {
    pub(super) fn zxid_and_time(&self) -> String {
        format!("zxid {} ({})", self.zxid, utc(self.time))
    }

    pub(super) fn is_at_or_before(&self, moment: Moment) -> bool {
        !moment.is_before(self.zxid, self.time)
    }
}

/// Returns the state at `moment`, or the newest state. Fails unless the backup certainly covers that moment.
pub(super) fn state_at(directory: &Path, moment: Option<Moment>) -> Outcome<Contents> {
    lone_snapshot_warning(directory)?.inspect(|warning| print_stderr(warning));
    let parts = parts(directory)?;
    let Some(moment) = moment else { return newest(&parts) };
    let Moment::Zxid(zxid) = moment else { return search(&parts, moment) };
    // Zxids start again from zero when an ensemble loses its data, so a zxid can occur before and after a loss.
    let mut searches = parts.chunk_by(|_, next| !next.follows_loss()).rev().map(|parts| search(parts, moment));
    let mut found = searches.next().expect("there is a part");
    for earlier in searches.flatten() {
        match found {
            Ok(later) => {
                let why = format!("zxid {zxid} occurs twice, because the servers have lost data");
                return Err(choice_of_times(&why, [&earlier, &later].map(time_of)));
            }
            Err(why) if why.code() != Some(NOT_COVERED) => return Err(why),
            Err(_) => found = Ok(earlier),
        }
    }
    found
}

fn time_of(contents: &Contents) -> WallMs {
    contents.time.unwrap_or_default()
}

pub(super) fn choice_of_times(why: &str, times: [WallMs; 2]) -> CommandError {
    let [earlier, later] = times.map(utc);
    let choice = format!("give --at {earlier} for the state before the loss, or --at {later} for the one after it");
    CommandError::new(NOT_COVERED, format!("{why}: {choice}"))
}

/// Replays the newest part that starts at or before `moment`.
fn search(parts: &[Part<'_>], moment: Moment) -> Outcome<Contents> {
    // The start of the next newer part.
    let mut next: Option<Outcome<LogHeader>> = None;
    for part in parts.iter().rev() {
        let start = part.header();
        if !start.as_ref().is_ok_and(|start| start.is_at_or_before(moment)) {
            next = Some(start);
            continue;
        }
        let mut replayed = part.replay(Some(moment))?;
        replayed.clock_warning().inspect(|warning| print_stderr(&format!("warning: {warning}")));
        // If the next part continues this one without a gap, nothing changed between the log's end and `moment`.
        let is_continued =
            matches!(&next, Some(Ok(next)) if next.continues_previous && next.zxid == replayed.contents.zxid);
        if is_continued || replayed.reaches(moment) {
            if let Moment::Time(time) = moment {
                replayed.contents.time = Some(time);
            }
            return Ok(replayed.contents);
        }
        let end = replayed.contents.zxid_and_time();
        return Err(match (replayed.log_error, next) {
            (Some(LogError::Damaged(why)), _) => damaged(&part.log(), why).hint(&format!("it can be read up to {end}")),
            (_, Some(Err(why))) => why.about(format!("the backup can be read up to {end}, but no further")),
            (_, Some(Ok(next))) => CommandError::new(
                NOT_COVERED,
                format!("the backup has nothing between {end} and {}", next.zxid_and_time()),
            ),
            (_, None) => CommandError::new(NOT_COVERED, format!("the backup ends at {end}"))
                .hint("leave out --at to get that state"),
        });
    }
    let first = next.expect("there is a part")?.zxid_and_time();
    Err(CommandError::new(NOT_COVERED, format!("the backup begins only at {first}")))
}

fn newest(parts: &[Part<'_>]) -> Outcome<Contents> {
    let part = parts[parts.len() - 1];
    let Replayed { contents, log_error, .. } = part.replay(None)?;
    match log_error {
        Some(LogError::Damaged(why)) => {
            let (end, zxid) = (contents.zxid_and_time(), contents.zxid);
            Err(damaged(&part.log(), why).hint(&format!("it can be read up to {end}: give --at {zxid} for that state")))
        }
        _ => Ok(contents),
    }
}

/// Guards against restoring the `newest` state of an ensemble that has lost its data. Only the operator knows whether the
/// data has been restored since.
pub(super) fn check_no_loss(directory: &Path, newest: &Contents) -> Outcome {
    let parts = parts(directory)?;
    let losses = parts.windows(2).filter(|pair| pair[1].follows_loss());
    // Of several losses, the one with the highest zxid has probably lost the most.
    let Some(pair) = losses.max_by_key(|pair| pair[1].header().ok().map(|it| it.previous_end_zxid)) else {
        let Some(kept) = parts.iter().rfind(|part| part.is_kept()) else { return Ok(()) };
        let why = format!("the servers lost their data after {}", kept.snapshot().display());
        return Err(choice_of_times(&why, [kept.header()?.time, time_of(newest)]));
    };
    Err(choice_of_times("the servers have lost data", [&pair[0].replay(None)?.contents, newest].map(time_of)))
}

impl Part<'_> {
    /// Whether this part starts at a lower zxid than the previous part ended with.
    fn follows_loss(&self) -> bool {
        self.header().is_ok_and(|it| it.zxid < it.previous_end_zxid)
    }
}
