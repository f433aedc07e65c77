//! Finds the busiest znode paths of the ensemble for the web console, from samples of recent requests. Every member
//! applies all writes, but serves only its own clients' reads. So the other members are asked for their reads.

use axum::extract::Query;
use ringkeeper_remote::console::{HotPath, Missing};
use ringkeeper_state::tree::AncestorAcls;
use ringkeeper_wire::base::limits;
use serde::{Deserialize, Serialize};

use super::activity::{self, ROWS_SHOWN, WINDOW_SECONDS};
use super::members::Gathered;
use super::path_load::{self, Load};
use super::user::User;
use super::{Answer, bad_request, compute};
use ringkeeper_http::Failure;

/// How many paths one member sends to another.
const SENT_MAX: usize = 1000;

/// A path, the ACLs of its ancestors, and its load. A user sees only the paths that these ACLs would let
/// the user find by listing children.
pub(super) type LoadWithAcls = (String, AncestorAcls, Load);

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Selection {
    pub filter: String,
    /// The period over which rates are averaged. If it is set, the answer waits for the first samples.
    pub seconds: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct MemberReads {
    paths: Vec<(String, Load)>,
    /// The request had no login, and ACLs hide some paths from it.
    needs_login: bool,
}

async fn admit(user: &User, selection: &Selection) -> Result<(), Failure> {
    user.require_client_list_access().await?;
    match selection.seconds {
        None | Some(1..=WINDOW_SECONDS) => Ok(()),
        Some(_) => Err(bad_request(format!("seconds must be between 1 and {WINDOW_SECONDS}"))),
    }
}

/// Answers another member's console with the reads that this member has served.
pub(super) async fn reads_at_this_member(user: User, Query(selection): Query<Selection>) -> Answer {
    admit(&user, &selection).await?;
    let activity = activity::current(&user.console, selection.seconds).await;
    compute(move || {
        let reads = activity.loads(selection.seconds).filter(|(sample, _)| sample.is_read());
        let (shown, hidden): (Vec<_>, Vec<_>) =
            reads.partition(|(sample, _)| user.can_discover(&sample.path, &sample.guards, "/"));
        let paths =
            path_load::merge_least_busy(shown.into_iter().map(|(sample, load)| (&*sample.path, load)), SENT_MAX);
        let paths = paths.into_iter().map(|(path, load)| (path.to_owned(), load)).collect();
        user.console
            .answer_with_member_id(MemberReads { paths, needs_login: !hidden.is_empty() && user.credentials.is_none() })
    })
    .await
}

/// Fetches the other members' reads, and adds the ancestors' ACLs to each path so that `of_all_members` can filter
/// them. The other members' own filtering is not enough: they see this server's address and certificate, and not the
/// user's.
async fn reads_at_others(user: &User, seconds: Option<u32>) -> Result<Gathered<LoadWithAcls>, Failure> {
    let (console, mut all) = (&user.console, Gathered { rows: Vec::new(), missing: Vec::new() });
    let target = seconds.map_or("reads".to_owned(), |seconds| format!("reads?seconds={seconds}"));
    let options = console.peer_options().await?.admin.clone();
    for (id, answer) in console.ask_others::<MemberReads>(&target, options, user.credentials.clone()).await? {
        let mut add_missing = |why: &str| all.missing.push(Missing { member: id.to_string(), why: why.to_owned() });
        let Ok(reads) = answer.inspect_err(|why| add_missing(&why.error)) else { continue };
        if reads.needs_login && user.name().is_some() {
            add_missing(
                "access rules or ACLs hide some of its reads, because a login is forwarded only over TLS or loopback",
            );
        }
        for paths in reads.paths.chunks(limits::CONSOLE_SLICE as usize).map(<[_]>::to_vec) {
            let with_acls = console.read_shard(0, |shard| {
                let attach_acls = |(path, load): (String, Load)| {
                    shard.tree().guards(&path).map(|ancestor_acls| (path, ancestor_acls, load))
                };
                Vec::from_iter(paths.into_iter().filter_map(attach_acls))
            });
            all.rows.extend(with_acls.await?);
        }
    }
    Ok(all)
}

/// The busiest paths, and the members whose reads are absent or incomplete.
pub(super) async fn of_all_members(user: User, selection: Selection) -> Result<Gathered<HotPath>, Failure> {
    admit(&user, &selection).await?;
    let Selection { filter, seconds } = selection;
    let activity = activity::current(&user.console, seconds).await;
    let key = (seconds, user.credentials.clone());
    let gather = reads_at_others(&user, seconds);
    let others = user.console.state.others_reads.get_current(user.wants_current, key, gather).await?;
    Ok(compute(move || {
        let own = activity.loads(seconds).map(|(sample, load)| (&*sample.path, &sample.guards, load));
        let all = own.chain(others.rows.iter().map(|(path, ancestor_acls, load)| (&**path, ancestor_acls, *load)));
        let shown = all
            .filter(|(path, ancestor_acls, _)| path.contains(&filter) && user.can_discover(path, ancestor_acls, "/"));
        let rows = path_load::grouped(shown.map(|(path, _, load)| (path, load)));
        let hot = |(path, is_family, Load { reads, writes, bytes, samples }): (&str, _, _)| HotPath {
            path: path.to_owned(),
            is_family,
            reads,
            writes,
            bytes,
            samples,
        };
        Gathered { rows: rows.take(ROWS_SHOWN).map(hot).collect(), missing: others.missing.clone() }
    })
    .await)
}
