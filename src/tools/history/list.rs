//! `ringkeeper history`: who has changed what, and when.

use clap::Args;
use ringkeeper_history::Query;
use ringkeeper_history::answers::{Change, User};
use ringkeeper_history::moment::Moment;
use ringkeeper_wire::base::SessionId;

use super::source::{Place, Source, moment, print_caveats};
use crate::error::{Kind, NEGATIVE_RESULT, Outcome};
use crate::operate::records::utc;
use crate::output::{Cell, Format, Style, note};
use crate::znodes::context::Context;

/// How many changes one request asks for.
const PAGE: usize = 1000;

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example: ringkeeper history -r /app --since '2h ago'")]
pub struct HistoryArgs {
    /// The znode; it need not exist now.
    #[arg(required_unless_present = "session")]
    path: Option<String>,

    /// Include all descendants, also deleted ones.
    #[arg(short = 'r', long, visible_alias = "recursive")]
    subtree: bool,

    /// Only the changes of this session; without a path, in the whole tree.
    #[arg(long, value_name = "ID", value_parser = crate::parse_session, allow_negative_numbers = true)]
    session: Option<SessionId>,

    /// Only changes after this time: 2026-03-01T03:00:00Z, '2h ago', or a zxid.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,

    /// Only changes up to this time.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,

    /// Show only the newest COUNT changes.
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    last: u32,

    #[command(flatten)]
    place: Place,
}

/// Prints the changes, oldest first. Exits with code 1 if there are none.
pub fn history(args: &HistoryArgs) -> Outcome {
    // The two flags are `--yes` and `--dry-run`, which a listing does not have.
    args.place.run(false, false, |context| list(context, args))
}

fn list(context: &Context, args: &HistoryArgs) -> Outcome {
    let path = context.options.server_path(&context.path(args.path.as_deref().unwrap_or("/"))?);
    let [since, until] = [&args.since, &args.until].map(|text| text.as_deref().map(moment).transpose());
    let (since, until, source) = (since?, until?, Source::open(context, args.place.data_dir.as_deref())?);
    let is_reversed = match (since, until) {
        (Some(Moment::Time(since)), Some(Moment::Time(until))) => since > until,
        (Some(Moment::Zxid(since)), Some(Moment::Zxid(until))) => since > until,
        _ => false,
    };
    if is_reversed {
        return Err(Kind::Usage.because("--since is later than --until"));
    }
    let (subtree, wanted) = (args.subtree || args.path.is_none(), args.last as usize);
    let filter =
        Query { path, is_subtree: subtree, session: args.session, since, until, before: None, limit: wanted.min(PAGE) };
    let mut all = source.changes(&filter, wanted)?;
    let has_more = all.has_more || all.changes.len() > wanted;
    all.changes.truncate(wanted);
    all.changes.reverse();
    all.changes.iter_mut().for_each(|change| change.path = context.options.client_path(&change.path).to_owned());
    print(context, &all.changes)?;
    print_caveats(&all.known);
    if all.changes.is_empty() {
        let from = all.known.from.map(|(zxid, time)| format!(" The history begins at {zxid} ({}).", utc(time)));
        let below = if subtree { "" } else { " -r looks below the znode, too." };
        note(&format!(
            "No such change is known, or access rules or ACLs hide it from you.{}{below}",
            from.unwrap_or_default()
        ));
        return Err(NEGATIVE_RESULT);
    } else if has_more {
        note("There may be older changes; --last COUNT shows more.");
    }
    Ok(())
}

fn print(context: &Context, changes: &[Change]) -> Outcome {
    let out = context.out();
    if out.format == Format::Json {
        return changes.iter().try_for_each(|change| out.json(&serde_json::json!(change)));
    }
    let rows: Vec<_> = changes.iter().map(row).collect();
    out.table(&["time", "zxid", "operation", "path", "size", "session", "address", "user"], &rows)?;
    if out.format == Format::Table && changes.iter().any(|change| change.op == "expire") {
        note("expire: the ephemeral znode was deleted because its session ended, by a normal close or by a timeout.");
    }
    Ok(())
}

fn row(change: &Change) -> Vec<Cell> {
    let style = match change.op.as_str() {
        "create" => Style::Green,
        "delete" => Style::Red,
        _ => Style::Normal,
    };
    vec![
        Cell::text(utc(change.time)),
        Cell::text(change.zxid),
        Cell::Text(change.op.clone(), style),
        Cell::text(&change.path),
        change.bytes.map_or(Cell::None, |bytes| Cell::Size(bytes.into())),
        Cell::text(change.session),
        change.writer.as_ref().and_then(|writer| writer.address.as_ref()).map_or(Cell::None, Cell::text),
        Cell::text(users(change)),
    ]
}

pub(super) fn users(change: &Change) -> String {
    match &change.writer {
        None => "unknown".to_owned(),
        Some(writer) if writer.users.is_empty() => "no login".to_owned(),
        Some(writer) => writer.users.iter().map(user).collect::<Vec<_>>().join(", "),
    }
}

/// Formats a user as `SCHEME:NAME (proven)`, or with `(claimed)` if the server has not verified the name.
///
/// A client can choose any name. An unusual name is quoted, so that `x (proven), sasl:root` does not look like two
/// users.
fn user(User { scheme, name, is_proven }: &User) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@/=".contains(c));
    let name = if is_plain { name.clone() } else { format!("{name:?}") };
    format!("{scheme}:{name} ({})", if *is_proven { "proven" } else { "claimed" })
}
