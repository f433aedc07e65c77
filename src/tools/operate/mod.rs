//! Commands for the operators of an ensemble.
//!
//! ```text
//!   disk.rs      reads a data directory of ringkeeper or Apache ZooKeeper
//!   records.rs   transactions and znodes, as lines and as JSON
//!   summary.rs   the summary of a data directory
//!   inspect.rs   `ringkeeper inspect`
//!   recover.rs   `ringkeeper recover`: the plan and its checks; refound.rs writes it
//!   detach.rs    `ringkeeper detach`
//!   purge.rs     `ringkeeper purge`
//!   steps.rs     the next safe reconfig step towards the wanted members
//!   member.rs    `ringkeeper member`, `ringkeeper ok-to-stop`; listing.rs prints the members
//!   slow.rs      `ringkeeper slow`
//!   handover.rs  `ringkeeper handover`
//!   rejoin.rs    `ringkeeper rejoin`
//! ```
//!
//! The choice of the best surviving member for `recover` is in `ringkeeper_machines::replica`, so that the simulator
//! can test it.

mod detach;
pub(crate) mod disk;
mod handover;
mod inspect;
mod listing;
mod member;
mod purge;
pub(crate) mod records;
mod recover;
mod recover_backup;
pub(crate) mod refound;
mod rejoin;
mod slow;
mod steps;
mod summary;

use ringkeeper_sys::errln;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

pub use detach::{DetachArgs, detach};
pub use handover::{HandoverArgs, handover};
pub use inspect::{InspectArgs, inspect};
pub use member::{MemberArgs, OkToStopArgs, member, ok_to_stop};
pub use purge::{PurgeArgs, purge};
pub use recover::{RecoverArgs, recover};
pub use rejoin::{RejoinArgs, rejoin};
pub(crate) use ringkeeper_remote::findings::server_list;
pub use slow::{SlowArgs, slow};

use crate::ticks::with_ticks;

/// The interval between progress messages.
const PROGRESS: Duration = Duration::from_secs(2);

/// Runs `work`. While it runs, prints `doing` and the elapsed time on standard error every few seconds.
pub(crate) fn with_progress<T>(doing: &str, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    with_ticks(PROGRESS, &mut || errln!("{doing}: {} s", began.elapsed().as_secs()), work)
}

/// Asks at the terminal whether to go on. Without a terminal it fails, and names `--yes`.
///
/// `is_input_data`: the command reads data from standard input, so the answer must come from the controlling terminal.
pub(crate) fn confirm(is_input_data: bool) -> Result<(), &'static str> {
    let terminal = match is_input_data {
        true => io::stderr().is_terminal().then(|| File::open("/dev/tty").ok()).flatten(),
        false => {
            io::stdin().is_terminal().then(|| io::stdin().as_fd().try_clone_to_owned().ok().map(File::from)).flatten()
        }
    };
    let terminal = terminal.ok_or("nothing was changed: add --yes to go on")?;
    let _ = write!(io::stderr(), "Go on? [y/N] ");
    let answer = BufReader::new(terminal).lines().next().and_then(Result::ok).unwrap_or_default();
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was changed"),
    }
}

/// Puts the name of a file in front of its error.
pub(crate) fn with_path<E: Display>(path: &Path) -> impl Fn(E) -> String + '_ {
    move |error| format!("{}: {error}", path.display())
}

/// Joins the items with commas, as in `1,2,3`.
pub(crate) fn comma_separated(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}
