//! `ringkeeper undo`: parses the options, and decides what to undo.
//!
//! With `--to`, `restore.rs` resets the subtree to its state at that time. Otherwise the members list the candidates,
//! `choice.rs` lets the user choose among them, and `take_back.rs` reverts only the chosen changes.

use clap::Args;
use ringkeeper_history::AccidentQuery;
use ringkeeper_history::answers::{Accident, Op, Past, Selection, Znode};
use ringkeeper_history::moment::Moment;
use ringkeeper_history::undo::{Force, Subtree, contradiction, plan};
use ringkeeper_wire::base::{SessionId, Zxid};

use super::choice::{Choice, Commands};
use super::members::Members;
use super::restore::{Target, check_all_restored, check_path};
use super::source::{Place, READING, Source, moment, point, print_caveats, unchanged};
use super::take_back::Undo;
use super::{choice, preview};
use crate::error::{Kind, Outcome};
use crate::operate::with_progress;
use crate::output::note;
use crate::text::{ago, plural};
use crate::znodes::context::Context;
use crate::znodes::given::GivenConnection;

#[derive(Clone, Debug, Args)]
#[command(
    args_override_self = true,
    after_help = "Examples: ringkeeper undo /app/config\n          ringkeeper undo /app/config --to '2h ago'\nMore: ringkeeper help deleted"
)]
pub struct UndoArgs {
    /// The znode to revert, with all its descendants.
    path: String,

    /// Reset the subtree to its state at this time: 2026-03-01T03:00:00Z, '2h ago', a zxid, or 'before ZXID' [default:
    /// undo one run of changes, and ask which one if there are several].
    #[arg(long, value_name = "TIME")]
    to: Option<String>,

    /// Undo changes of this session only.
    #[arg(long, value_name = "ID", value_parser = crate::parse_session, allow_negative_numbers = true, conflicts_with = "to")]
    session: Option<SessionId>,

    /// Undo all of the session's changes after this time, instead of one run.
    #[arg(long, value_name = "TIME", requires = "session", conflicts_with = "to")]
    since: Option<String>,

    /// Do not undo the session's changes after this time.
    #[arg(long, value_name = "TIME", requires = "since", conflicts_with = "to")]
    until: Option<String>,

    /// Undo changes of one kind only: delete, setData, setACL or create.
    #[arg(long, value_parser = |name: &str| Op::parse(name).ok_or(format!("write {}", Op::NAMES)), conflicts_with = "to")]
    op: Option<Op>,

    /// Also overwrite later writes by other clients. With ZNODE, do so only for that znode.
    #[arg(long, value_name = "ZNODE", require_equals = true, conflicts_with_all = ["to", "only_missing"])]
    overwrite: Option<Option<String>>,

    /// Only create missing znodes; never change or delete any.
    #[arg(long)]
    only_missing: bool,

    /// Do not ask for confirmation. If there are several runs of changes, list their commands and change nothing.
    #[arg(short, long, conflicts_with = "data_dir")]
    yes: bool,

    /// Show the difference, and change nothing.
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    connection: GivenConnection,

    #[command(flatten)]
    place: Place,
}

impl UndoArgs {
    /// The kind of change to look for. `--only-missing` can reverse only deletions.
    fn op(&self) -> Option<Op> {
        self.op.or(self.only_missing.then_some(Op::Delete))
    }

    fn commands(&self) -> Commands {
        Commands::new(&self.connection, self.overwrite.as_ref(), self.only_missing, self.yes && !self.dry_run)
    }

    fn force(&self, context: &Context) -> Outcome<Force> {
        Ok(match &self.overwrite {
            Some(Some(path)) => Force::Overwrite(Some(context.options.server_path(&context.path(path)?))),
            Some(None) => Force::Overwrite(None),
            None if self.only_missing => Force::OnlyMissing,
            None => Force::Normal,
        })
    }
}

pub fn undo(args: &UndoArgs) -> Outcome {
    args.place.run(args.yes, args.dry_run, |context| rewind(context, args))
}

fn rewind(context: &Context, args: &UndoArgs) -> Outcome {
    let (path, to) =
        (context.options.server_path(&context.path(&args.path)?), args.to.as_deref().map(moment).transpose()?);
    check_path(&path)?;
    let mut members = match Source::open(context, args.place.data_dir.as_deref())? {
        Source::Members(members) => members,
        files => return preview_only(context, args, &files, &path, to),
    };
    let mut target = Target { only_missing: args.only_missing, ..Target::connect(context, path)? };
    // From now on, accept answers only from members that know this session, and so belong to its ensemble.
    members.writer = Some(target.client.clone());
    let commands = args.commands();
    let to = match to {
        Some(to) => to,
        None => match find_accident(context, args, &members, &target.path, &commands)? {
            UndoScope::Subtree(zxid) => Moment::Zxid(zxid),
            UndoScope::Changes(accident) => {
                check_path(&accident.top)?;
                announce(context, &accident);
                target.path.clone_from(&accident.top);
                return Undo::read(&members, target, accident.selection, args.force(context)?, &commands)?
                    .run(&accident);
            }
        },
    };
    let mut past_state = with_progress(READING, || members.past(&target.path, to, target.depth))?;
    note(&format!("Back to {}, in {}:", point(&past_state), target.name(members.provenance.get())));
    print_caveats(&past_state.known);
    let current_state = target.read()?;
    check_exists_in_either(&args.path, &past_state, current_state.subtree())?;
    // A reset to a wrong state would destroy data, so check the history against the current tree. First: a current
    // znode that was created before `past_state` must also be in `past_state`.
    if let Some(missing_path) = contradiction((&past_state).into(), past_state.zxid, current_state.subtree()) {
        return Err(unchanged(
            "RK8020",
            format!(
                "{missing_path} is older than {}, but is missing from the history at that zxid: the admin port belongs to another ensemble, \
             or a backup was restored since",
                past_state.zxid
            ),
        ));
    }
    // Second: `past_state` must include every write that was made before the requested time.
    let is_missed =
        |it: &&Znode| matches!(to, Moment::Time(time) if it.stat.mtime < time && it.stat.mzxid > past_state.zxid);
    if let Some(Znode { path, .. }) =
        current_state.subtree().znodes.iter().find(is_missed).filter(|_| !target.only_missing)
    {
        let why = format!(
            "{path} was last written before the requested time, but the state from the history does not include that write"
        );
        return Err(unchanged("RK8020", why).hint("try again"));
    }
    if !past_state.znodes.is_empty() {
        for parent in &current_state.missing_parents {
            past_state.znodes.extend(members.past(parent, Moment::Zxid(past_state.zxid), Some(0))?.znodes);
        }
    }
    let finish = commands.reset(context.options.client_path(&target.path), past_state.zxid);
    check_all_restored(&target.reset_to((&past_state).into(), &current_state, &finish)?)
}

/// What the user wants to undo: a set of changes, or everything in the subtree after a zxid.
enum UndoScope {
    Changes(Box<Accident>),
    Subtree(Zxid),
}

/// Asks the members, and the user if there are several candidates.
fn find_accident(
    context: &Context,
    args: &UndoArgs,
    members: &Members,
    path: &str,
    commands: &Commands,
) -> Outcome<UndoScope> {
    let [since, until] = [&args.since, &args.until].map(|text| text.as_deref().map(moment).transpose());
    let (session, op, shown) = (args.session, args.op(), context.options.client_path(path));
    let query = AccidentQuery { path: path.to_owned(), session, op, since: since?, until: until?, around: None };
    let found = with_progress(READING, || members.last_accident(&query))?;
    let is_narrowed = session.is_some() || op.is_some();
    let accident = match choice::pick(context, &found, shown, is_narrowed, commands)? {
        Choice::Only => found.accident,
        Choice::Subtree(zxid) => return Ok(UndoScope::Subtree(zxid)),
        Choice::Changes(Selection { session, op, after, through }) => {
            let [since, until] = [after, through].map(|it| Some(Moment::Zxid(it)));
            let picked = AccidentQuery { session: Some(session), op, since, until, ..query };
            with_progress(READING, || members.last_accident(&picked))?.accident
        }
    };
    accident.map(|it| UndoScope::Changes(it.into())).ok_or_else(|| {
        let none = match is_narrowed && found.creations.is_empty() {
            true => format!("no such change at or below {shown}"),
            false => format!(
                "no deletion at or below {shown}, and no other change of it to undo; to remove added znodes, give --op create"
            ),
        };
        Kind::NoNode.because(format!("the history has {none}; `ringkeeper history -r` shows the changes and their sessions"))
    })
}

fn announce(context: &Context, accident @ Accident { last, first, top, changes, .. }: &Accident) {
    let top = context.options.client_path(top);
    let what = match *changes > 1 || accident.op() == Some(Op::Create) {
        true => format!("{} at or below {top}", accident.group().deed()),
        false if last.op == "delete" => format!("deleted {} at or below {top}", plural(*changes, "znode")),
        false => format!("changed {top} by {}", last.op),
    };
    note(&format!("Session {} {what}, {}, from zxid {first} on.", last.session, ago(last.time)));
}

fn preview_only(context: &Context, args: &UndoArgs, files: &Source, path: &str, to: Option<Moment>) -> Outcome {
    let past_state = files.past(path, Some(to.ok_or_else(|| Kind::Usage.because("--data-dir needs --to"))?), None)?;
    note(&format!("Back to {}:", point(&past_state)));
    print_caveats(&past_state.known);
    let current_state = files.past(path, None, None)?;
    check_exists_in_either(&args.path, &past_state, (&current_state).into())?;
    let plan = plan(&past_state, &current_state);
    preview::show(context, &if args.only_missing { plan.only_missing() } else { plan }, true)?;
    note("Nothing was changed: an undo is made only on a running ensemble, without --data-dir.");
    Ok(())
}

/// Fails if the path exists neither in the past state nor now.
fn check_exists_in_either(path: &str, past_state: &Past, current_state: Subtree<'_>) -> Outcome {
    if past_state.znodes.is_empty()
        && past_state.hidden.is_empty()
        && current_state.znodes.is_empty()
        && current_state.hidden.is_empty()
    {
        let advice = "`ringkeeper history` shows when it did";
        return Err(Kind::NoNode.because(format!("{path} did not exist then, and does not now; {advice}")));
    }
    Ok(())
}
