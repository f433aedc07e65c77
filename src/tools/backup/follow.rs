//! `ringkeeper backup save --follow`: a continuous backup. Polls a member for new transactions, and appends them to a
//! directory.
//!
//! The command keeps the tree in memory, and applies each transaction before saving it. So it notices when the servers'
//! data diverges from the backup, and it can write later snapshots itself. It downloads a snapshot only at the start,
//! and after a gap that no member can fill.
//!
//! The backup stores the ensemble identity, so that data of two ensembles is never mixed.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use ringkeeper_remote::codes::Code;
use ringkeeper_remote::http::{Otherwise, Sender, Transfer};
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_sys::durable;
use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::codec::Reader;

use super::contents::Contents;
use super::directory::{Part, list_parts};
use super::log::{Frame, LogError, LogHeader, entries};
use super::members::{Member, MemberStates, Members, Product, unanswered, unsent};
use super::save::{self, Fault, Output};
use super::succession::Succession;
use super::{is_stdio, print_stderr, with_path};
use crate::error::{CommandError, Explain, Outcome};
use crate::operate::records::utc;
use crate::text::{parse_duration, parse_size, span};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// This limit has two uses:
/// - A member has newer transactions, but sends none for this long. The command then tries another member.
/// - A member other than the leader cannot continue the backup. It may just be lagging, so the command retries for this
///   long before it accepts a gap.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const PROBLEM_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// After a TLS or login error, a retry helps only while a certificate or password is being replaced. So the command
/// gives up after this long.
const REFUSED_MAX: Duration = Duration::from_secs(30);
/// The log of a small tree grows to this length before the next snapshot.
const LOG_BYTES: u64 = 64 << 20;
/// A sanity limit. A real answer has a few megabytes, plus one record of any size.
const ANSWER_BYTES_MAX: u64 = 1 << 30;
/// After an answer of this size, more transactions may be waiting, so the next request is sent at once.
const FULL_ANSWER_BYTES: usize = 1 << 20;
/// At least this many parts are kept. After a gap, the newest part may come from an ensemble that has lost its data.
const PARTS_MIN: usize = 2;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct FollowArgs {
    /// With --follow: the minimum retention time, with a unit, like 7d or 12h
    #[arg(long, default_value = "7d", value_parser = |text: &str| with_unit(text, "7d or 12h", parse_duration), value_name = "TIME")]
    keep: Duration,

    /// With --follow: above this size, like 10G or 500M, delete the oldest files even within --keep
    #[arg(long, default_value = "10G", value_parser = |text: &str| with_unit(text, "10G or 500M", parse_size), value_name = "SIZE")]
    keep_size: u64,

    /// With --follow: exit with an error if no member has served for this long
    #[arg(long, default_value = "1h", value_parser = parse_duration, value_name = "TIME")]
    give_up: Duration,
}

/// Parses a limit that deletes backups. A number alone would mean seconds or bytes, and so delete almost all of them.
fn with_unit<T>(text: &str, examples: &str, parse: fn(&str) -> Result<T, &'static str>) -> Result<T, String> {
    match text.trim().parse::<f64>() {
        Ok(_) => Err(format!("this limit deletes backups, so it needs a unit, like {examples}")),
        Err(_) => Ok(parse(text)?),
    }
}

/// The part that is being written.
struct OpenPart {
    contents: Contents,
    start: LogHeader,
    log: File,
    log_bytes: u64,
    snapshot_bytes: u64,
}

struct ContinuousBackup<'a> {
    directory: &'a Path,
    limits: &'a FollowArgs,
    members: Members,
    /// The number of the newest part.
    number: u64,
    /// `None` until a server has given a snapshot.
    open: Option<OpenPart>,
    /// The newest saved state: its zxid, and a description for messages.
    newest_saved: Option<(Zxid, String)>,
    /// When the current problem began, and when it was last logged.
    problem_times: Option<(Instant, Instant)>,
    /// The checksum of the newest saved transaction. `fetch_new_transactions` explains its use.
    last_record: Option<LastRecord>,
    /// Since when every attempt has failed because of TLS, the login, or a feature that is switched off.
    refused_since: Option<Instant>,
    /// The ensemble that this directory belongs to. Data from any other ensemble is rejected.
    ensemble: Provenance,
}

/// Why following a member has ended.
enum Stop {
    /// The member failed. Another member or a later attempt may succeed.
    Member(CommandError),
    /// As `Member`, but the member has answered with an error.
    Refused(CommandError, Code),
    /// The member's journal does not continue from the end of the backup.
    Gap(CommandError),
    /// The ensemble's data has diverged from the backup.
    Diverged(String),
    Fatal(CommandError),
}

/// Runs until a fatal error, and returns it.
pub(super) fn run(directory: &Path, limits: &FollowArgs, members: Members) -> CommandError {
    let _lock = match lock(directory) {
        Ok(lock) => lock,
        Err(why) => return with_path(directory)(why).into(),
    };
    let mut backup = ContinuousBackup {
        directory,
        limits,
        members,
        number: 0,
        open: None,
        newest_saved: None,
        problem_times: None,
        last_record: None,
        refused_since: None,
        ensemble: Provenance::default(),
    };
    let mut round = backup.resume();
    while round.is_ok() {
        backup.members.reread_files();
        round = if backup.open.is_some() { backup.follow_any() } else { backup.fetch_snapshot() };
    }
    let why = round.expect_err("the loop has ended");
    match backup.newest_saved {
        Some((_, moment)) => why.about(format!("the backup ends at {moment}, and cannot go on")),
        None => why,
    }
}

fn lock(directory: &Path) -> io::Result<File> {
    if is_stdio(directory) {
        return Err(io::Error::other("--follow needs a directory"));
    }
    durable::create_durably(directory)?;
    let file = durable::private().truncate(false).open(directory.join("lock"))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("another `backup save --follow` is writing to this directory"))
        }
        locked => Ok(locked.map(|()| file)?),
    }
}

impl<'a> ContinuousBackup<'a> {
    fn next_part(&self) -> Part<'a> {
        Part { directory: self.directory, number: self.number + 1 }
    }

    /// Continues the backup that an earlier process has left in the directory.
    fn resume(&mut self) -> Outcome {
        let parts = list_parts(self.directory, "log").map_err(with_path(self.directory))?;
        let Some(&part) = parts.last() else { return Ok(()) };
        self.number = part.number;
        let replayed = match part.replay(None) {
            Ok(replayed) => replayed,
            Err(why) => {
                log_line(&why.about("a new snapshot is needed").line());
                let newest_intact = parts.iter().rev().find_map(|part| Contents::load(&part.snapshot()).ok());
                self.ensemble = newest_intact.map(|it| it.ensemble).unwrap_or_default();
                return Ok(());
            }
        };
        self.newest_saved = Some((replayed.contents.zxid, replayed.contents.zxid_and_time()));
        self.ensemble = replayed.contents.ensemble.clone();
        self.prune(replayed.contents.time)?;
        // If the log ends in an unfinished write or in damage, leave the file as it is, and continue in a new part.
        match replayed.log_error {
            None => self.open(part, replayed.start, replayed.contents),
            Some(LogError::Unfinished) => self.continue_in_new_part(replayed.contents),
            Some(LogError::Damaged(why)) => {
                log_line(&format!(
                    "{}; the transactions after the damage are fetched again [RK7011]",
                    with_path(&part.log())(why)
                ));
                self.continue_in_new_part(replayed.contents)
            }
        }
    }

    fn open(&mut self, part: Part<'_>, start: LogHeader, contents: Contents) -> Outcome {
        let path = part.log();
        let log = OpenOptions::new().append(true).open(&path).map_err(with_path(&path))?;
        let log_bytes = log.metadata().map_err(with_path(&path))?.len();
        self.newest_saved = Some((contents.zxid, contents.zxid_and_time()));
        let snapshot_bytes = part.bytes().saturating_sub(log_bytes);
        self.open = Some(OpenPart { contents, start, log, log_bytes, snapshot_bytes });
        Ok(())
    }

    /// Creates the log of the next part. The part's snapshot must already be on disk, with the state `contents`.
    /// `continues_previous` means that no transaction is missing between the previous part and this one.
    fn begin_part(&mut self, contents: Contents, continues_previous: bool) -> Outcome {
        let (part, time) = (self.next_part(), contents.time.expect("a part has times"));
        let previous_end_zxid = self.newest_saved.as_ref().map_or(Zxid::NONE, |(zxid, _)| *zxid);
        let start = LogHeader { zxid: contents.zxid, time, previous_end_zxid, continues_previous };
        durable::replace(&part.log(), &start.encode()).map_err(with_path(&part.log()))?;
        self.number = part.number;
        self.open(part, start, contents)?;
        self.prune(Some(time))
    }

    /// Starts a new part without a download, by writing the tree in memory as its snapshot.
    fn continue_in_new_part(&mut self, contents: Contents) -> Outcome {
        let path = self.next_part().snapshot();
        let mut output = Output::open(&path)?;
        contents.write(|bytes| output.write(bytes)).and_then(|()| output.finish()).map_err(with_path(&path))?;
        self.begin_part(contents, true)
    }

    /// Fails if `member` and the directory belong to different ensembles.
    fn check_ensemble(&self, member: &Member) -> Result<(), String> {
        let (own, other) = (&self.ensemble, member.ensemble());
        match own.differs_from(&other) {
            true => Err(format!(
                "this directory holds a backup of {own}, but {member} belongs to {other}; correct --admin, or give \
                 --follow a new directory"
            )),
            false => Ok(()),
        }
    }

    /// Asks all members for their state, and checks that they belong to this directory's ensemble.
    fn query_members(&mut self) -> Outcome<MemberStates> {
        let states = self.members.query_members()?;
        states.serving().iter().try_for_each(|member| self.check_ensemble(member))?;
        Ok(states)
    }

    fn fetch_snapshot(&mut self) -> Outcome {
        let states = self.query_members()?;
        // A new ensemble starts to serve shortly before it has an identity. Wait for that identity, or its data could
        // be saved into another ensemble's backup.
        if self.ensemble.identity.is_some()
            && let Some(member) =
                states.serving().iter().find(|it| it.product == Product::Ringkeeper && it.facts.ensemble.is_none())
        {
            return self.back_off(format!(
                "{member} has no identity yet, and this directory holds a backup of {}",
                self.ensemble
            ));
        }
        if !states.members.is_empty()
            && states.members.iter().all(|it| it.is_serving() && it.product != Product::Ringkeeper)
        {
            return self.back_off(format!(
                "{} cannot send transactions; --follow needs a ringkeeper member",
                states.members[0]
            ));
        }
        let path = self.next_part().snapshot();
        let mut output = Output::open(&path)?;
        let saved = match save::download_from_any(&mut self.members, &mut output, |member| {
            member.product == Product::Ringkeeper
        }) {
            Ok(saved) => saved,
            Err(Fault::Source(why, codes)) => return self.back_off_after_refusals(why, &codes),
            Err(Fault::Output(error)) => return Err(with_path(&path)(error).into()),
        };
        self.check_ensemble(&saved.member)?;
        output.finish().map_err(with_path(&path))?;
        let mut contents = Contents::load(&path)?;
        if contents.ensemble.identity.is_some() {
            self.ensemble = contents.ensemble.clone();
        }
        contents.time = Some(saved.time);
        contents.compare_digests().about(path.display())?;
        log_line(&format!("saved {contents} from {}", saved.member));
        self.problem_times = None;
        self.last_record = self.fetch_last_record(&saved.member, contents.zxid);
        self.begin_part(contents, false)
    }

    /// Fetches the checksum of the transaction `zxid`. The first zxid of an epoch has no transaction.
    fn fetch_last_record(&self, member: &Member, zxid: Zxid) -> Option<LastRecord> {
        let previous_zxid = (zxid.counter() > 0).then(|| Zxid(zxid.0 - 1))?;
        let checksum = self.fetch(member, &format!("after={previous_zxid}&checksum=true")).ok()?.checksum?;
        Some(LastRecord { previous_zxid, zxid, checksum })
    }

    /// Follows one member after the other, each for as long as it can.
    fn follow_any(&mut self) -> Outcome {
        let states = self.query_members()?;
        let sources: Vec<Member> =
            states.serving().into_iter().filter(|it| it.product == Product::Ringkeeper).collect();
        let (mut errors, mut codes, mut is_gap) = (Vec::new(), Vec::new(), false);
        for member in &sources {
            let saved_before = self.newest_saved.clone();
            let stop = self.follow(member);
            // Following a member can take days. If anything was saved meanwhile, `sources` may be out of date. Then
            // return, so that the main loop asks the members again.
            let nothing_saved = self.newest_saved == saved_before;
            match stop {
                Stop::Fatal(why) => return Err(why),
                Stop::Diverged(why) => return self.leave_gap(&format!("{member}: {why}")),
                Stop::Member(why) | Stop::Refused(why, _) | Stop::Gap(why) if !nothing_saved => {
                    return self.back_off(why.about(member));
                }
                Stop::Member(why) => errors.push(why.about(member)),
                Stop::Refused(why, code) => {
                    codes.push(code);
                    errors.push(why.about(member));
                }
                Stop::Gap(why) => {
                    // Believe the leader at once. Another member may only be lagging.
                    is_gap |= member.is_leader()
                        || self.problem_times.is_some_and(|(since, _)| since.elapsed() > STALL_TIMEOUT);
                    errors.push(why.about(member));
                }
            }
        }
        match CommandError::join(errors, "; ") {
            Some(why) if is_gap => self.leave_gap(&why.line()),
            Some(why) => self.back_off_after_refusals(why, &codes),
            None => self.back_off(states.not_found_error("member that can send transactions")),
        }
    }

    /// Closes the current part, so that the main loop downloads a new snapshot.
    fn leave_gap(&mut self, why: &str) -> Outcome {
        let moment = self.newest_saved.as_ref().map_or("", |(_, moment)| moment);
        log_line(&format!("the backup has a gap after {moment}, and continues with a new snapshot: {why} [RK7017]"));
        self.open = None;
        // Pause, so that a lasting problem does not cause snapshots in a tight loop.
        std::thread::sleep(POLL_INTERVAL);
        Ok(())
    }

    fn back_off(&mut self, why: impl Into<CommandError>) -> Outcome {
        self.back_off_after_refusals(why.into(), &[])
    }

    /// Logs the problem, and pauses before the next attempt. Fails when it is time to give up.
    /// If nothing was ever saved, the command line is probably wrong, so any error except the rate limit fails at once.
    fn back_off_after_refusals(&mut self, why: CommandError, codes: &[Code]) -> Outcome {
        if self.number == 0 && !codes.contains(&Code::RateLimited) {
            return Err(why);
        }
        let now = Instant::now();
        let (since, mut logged_at) = self.problem_times.unwrap_or((now, now));
        let is_refused = codes.contains(&Code::SwitchedOff) || why.is_about_credentials();
        // Keep the start of a series of refusals. Any success clears `problem_times`, and so ends the series.
        self.refused_since = is_refused.then(|| self.problem_times.and(self.refused_since).unwrap_or(now));
        if since.elapsed() >= self.limits.give_up || self.refused_since.is_some_and(|it| it.elapsed() >= REFUSED_MAX) {
            return Err(CommandError::new(
                "RK7016",
                format!("nothing was saved for {}: {}", span(since.elapsed()), why.line()),
            ));
        }
        if self.problem_times.is_none() || logged_at.elapsed() >= PROBLEM_LOG_INTERVAL {
            let moment = self.newest_saved.as_ref().map(|(_, moment)| format!(" at {moment}")).unwrap_or_default();
            log_line(&why.about(format!("the backup waits{moment}")).or_code("RK7017").line());
            logged_at = now;
        }
        self.problem_times = Some((since, logged_at));
        // The pause grows with the duration of the problem.
        std::thread::sleep((since.elapsed() / 4).clamp(POLL_INTERVAL, PAUSE_MAX));
        Ok(())
    }

    /// Polls one member and saves its transactions, until something goes wrong.
    fn follow(&mut self, member: &Member) -> Stop {
        let (mut progress_at, mut is_announced) = (Instant::now(), false);
        loop {
            let answer = match self.fetch_new_transactions(member) {
                Ok(answer) => answer,
                Err(stop) => return stop,
            };
            let (bytes, is_current) = (answer.records.len(), answer.time.is_some());
            if bytes > 0 || is_current {
                if let Err(stop) = self.apply_and_append(answer, member) {
                    return stop;
                }
                if !std::mem::replace(&mut is_announced, true) {
                    log_line(&format!("following {member}"));
                }
                (progress_at, self.problem_times) = (Instant::now(), None);
            } else if progress_at.elapsed() > STALL_TIMEOUT {
                return Stop::Member("it has not written the committed transactions to its disk".into());
            }
            if bytes < FULL_ANSWER_BYTES {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }

    /// Fetches the transactions after the last saved one.
    ///
    /// A member's history settings can hide past values. Such a member may refuse a caller that it does not know to be
    /// up to date, and the refusal looks like a gap. So the request is repeated from one transaction earlier, with that
    /// transaction's checksum (`has`) as proof that the backup contains it. If the member confirms the checksum, its
    /// answer holds only the new transactions.
    fn fetch_new_transactions(&self, member: &Member) -> Result<Answer, Stop> {
        let after = self.open.as_ref().expect("a part is open").contents.zxid;
        let answer = self.fetch(member, &format!("after={after}"));
        let (Err(Stop::Gap(_)), Some(last_record)) = (&answer, self.last_record.filter(|it| it.zxid == after)) else {
            return answer;
        };
        let again = self.fetch(member, &format!("after={}&has={}", last_record.previous_zxid, last_record.checksum))?;
        if again.checksum == Some(last_record.checksum) { Ok(again) } else { answer }
    }

    fn fetch(&self, member: &Member, query: &str) -> Result<Answer, Stop> {
        let (options, target) = (&self.members.ensemble.options, format!("/backup/transactions?{query}"));
        let failed = |error| Stop::Member(unanswered(error));
        let transfer =
            Transfer::get(Sender::User(Otherwise::Warn), options, &member.address, &target, options.connect_timeout);
        let mut transfer = transfer.map_err(|error| Stop::Member(unsent(error)))?;
        let head = transfer.head().map_err(failed)?;
        let number = |name| head.header(name).and_then(|value| value.parse::<i64>().ok());
        let length = match (head.status, number("content-length").and_then(|it| u64::try_from(it).ok())) {
            (200, Some(length)) if length <= ANSWER_BYTES_MAX => length,
            // 409: the member has not reached that zxid. 410: it cannot continue from that zxid.
            (409 | 410, _) => return Err(Stop::Gap(CommandError::from_server(transfer.refusal(&head)))),
            _ => {
                let why = transfer.refusal(&head);
                let code = head.code(&why);
                let why = CommandError::from_server(why).about_credentials(matches!(head.status, 401 | 403));
                return Err(Stop::Refused(why, code));
            }
        };
        let mut records = Vec::new();
        if (transfer.take(length).read_to_end(&mut records).map_err(failed)? as u64) < length {
            return Err(Stop::Member("the connection ended in the middle of an answer".into()));
        }
        Ok(Answer {
            records,
            time: number("time").map(WallMs),
            digest: number("digest"),
            checksum: number("checksum").and_then(|it| u32::try_from(it).ok()),
            identity: head.header("ensemble").map(str::to_owned),
        })
    }

    /// Applies an answer to the tree in memory, compares the digests, and appends the answer to the log.
    fn apply_and_append(
        &mut self,
        Answer { records, time, digest, identity, .. }: Answer,
        member: &Member,
    ) -> Result<(), Stop> {
        let path = Part { directory: self.directory, number: self.number }.log();
        let reported = Provenance { identity, ..member.ensemble() };
        if reported.differs_from(&self.ensemble) {
            return Err(Stop::Member(format!("it now belongs to {reported}").into()));
        }
        let open = self.open.as_mut().expect("a part is open");
        let mut previous_zxid = open.contents.zxid;
        for entry in entries(&records) {
            previous_zxid = open.contents.zxid;
            entry.and_then(|entry| open.contents.apply(&entry)).map_err(Stop::Diverged)?;
        }
        let mut reader = Reader::new(&records);
        if let Some(record) = std::iter::from_fn(|| reader.buffer().ok()?).last() {
            self.last_record =
                Some(LastRecord { previous_zxid, zxid: open.contents.zxid, checksum: crc32c::crc32c(record) });
        }
        if digest.is_some_and(|digest| digest != open.contents.tree.digest()) {
            return Err(Stop::Diverged(format!("it has other data than the backup at zxid {}", open.contents.zxid)));
        }
        let has_records = !records.is_empty();
        let frames = has_records.then_some(Frame::Records(records)).into_iter().chain(time.map(Frame::Time));
        let bytes = frames.map(|frame| frame.encode()).collect::<Vec<_>>().concat();
        // A frame with only a timestamp is not worth an fsync.
        let written = if has_records { durable::append(&open.log, &bytes) } else { open.log.write_all(&bytes) };
        written.map_err(|why| Stop::Fatal(with_path(&path)(why).into()))?;
        open.log_bytes += bytes.len() as u64;
        open.contents.time = time.or(open.contents.time);
        self.newest_saved = Some((open.contents.zxid, open.contents.zxid_and_time()));
        // A part has no ensemble identity if release 0.2 wrote it, or if the ensemble was brand new. Adopt the member's
        // identity once its transactions or its digest have matched the backup. The identity is stored in the snapshot,
        // so this needs a new part.
        let adopts_identity = open.contents.ensemble.identity.is_none()
            && reported.identity.is_some()
            && (has_records || digest.is_some());
        if adopts_identity {
            (open.contents.ensemble, self.ensemble) = (reported.clone(), reported);
        }
        match self.open.take_if(|open| adopts_identity || open.is_full(self.limits)) {
            Some(open) => self.continue_in_new_part(open.contents).map_err(Stop::Fatal),
            None => Ok(()),
        }
    }

    /// Removes the oldest parts that are older than `--keep`, or that exceed `--keep-size`. A part whose data the servers
    /// have lost may be the last copy. So it is marked as kept instead, and no longer counts.
    fn prune(&self, now: Option<WallMs>) -> Outcome {
        let mut parts = list_parts(self.directory, "log").map_err(with_path(self.directory))?;
        parts.retain(|part| !part.is_kept());
        let mut bytes: u64 = parts.iter().map(Part::bytes).sum();
        let is_old = |start: LogHeader| now.is_some_and(|now| age(start.time, now) >= self.limits.keep);
        let mut first = 0;
        // A part's newest data is as old as the start of the next part, so that start decides its age.
        while parts.len() - first > PARTS_MIN
            && (bytes > self.limits.keep_size || parts[first + 1].header().is_ok_and(is_old))
        {
            let (part, newest) = (parts[first], parts[parts.len() - 1]);
            bytes = bytes.saturating_sub(part.bytes());
            if Succession::of_files(&part.snapshot(), &newest.snapshot())?.is_loss() {
                durable::replace(&part.kept_mark(), b"").map_err(with_path(&part.kept_mark()))?;
                let file = part.snapshot();
                log_line(&format!(
                    "the servers no longer have the data of {}, so that part is kept [RK7031]",
                    file.display()
                ));
            } else {
                durable::remove(&part.log()).map_err(with_path(&part.log()))?;
            }
            first += 1;
        }
        let snapshots = list_parts(self.directory, "snapshot").map_err(with_path(self.directory))?;
        let is_removed =
            |part: &&Part<'_>| !part.is_kept() && parts.get(first).is_some_and(|it| part.number < it.number);
        for part in snapshots.iter().filter(is_removed) {
            fs::remove_file(part.snapshot()).map_err(with_path(&part.snapshot()))?;
        }
        Ok(())
    }
}

/// The last record that a member has sent.
#[derive(Clone, Copy)]
struct LastRecord {
    /// The zxid of the record before it.
    previous_zxid: Zxid,
    zxid: Zxid,
    checksum: u32,
}

/// An answer of `/backup/transactions`.
struct Answer {
    records: Vec<u8>,
    /// The member's clock. Present only if the answer includes the member's newest transaction.
    time: Option<WallMs>,
    /// The digest of the member's tree after the last record, if the member sent it.
    digest: Option<i64>,
    /// The checksum of the first record, if the member sent that instead of the record.
    checksum: Option<u32>,
    identity: Option<String>,
}

impl OpenPart {
    /// Whether to start a new part. Old data is deleted in whole parts, so a part must be small compared with the
    /// limits. It is full in either case:
    /// - It spans a quarter of `--keep`.
    /// - Its log has reached 64 MiB, or a quarter of `--keep-size` if that is less. But if the snapshot is larger than
    ///   that, the log may grow to the snapshot's size.
    fn is_full(&self, limits: &FollowArgs) -> bool {
        let is_old = self.contents.time.is_some_and(|now| age(self.start.time, now) >= limits.keep / 4);
        is_old || self.log_bytes >= self.snapshot_bytes.max(LOG_BYTES.min(limits.keep_size / 4))
    }
}

fn age(time: WallMs, now: WallMs) -> Duration {
    Duration::from_millis(now.0.saturating_sub(time.0).max(0) as u64)
}

/// Prints a line with a timestamp, because the command runs for months.
fn log_line(text: &str) {
    print_stderr(&format!("{} {text}", utc(ringkeeper_sys::clock::now().wall)));
}
