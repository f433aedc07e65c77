//! The console's page of the clients that the access rules have refused, on all members.

use axum::Json;
use ringkeeper_http::refusals::{hide_paths, own_table};
use ringkeeper_remote::refusals::EnsembleTable;
use serde_json::json;

use super::user::User;
use super::{Answer, compute};

pub(super) async fn of_this_member(user: User) -> Answer {
    user.require_administrator().await?;
    let table = own_table(&user.console.control, user.access().await?).await?;
    compute(move || user.console.answer_with_member_id(table)).await
}

pub(super) async fn of_all_members(user: User) -> Answer {
    user.require_administrator().await?;
    let console = &user.console;
    let gather = async {
        let options = console.peer_options().await?.admin.clone();
        let others = console.ask_others("refusals", options, user.credentials.clone()).await?;
        let own = (console.member(), Ok(own_table(&console.control, user.access().await?).await?));
        let others = others.into_iter().map(|(id, table)| (Some(id.to_string()), table));
        Ok(compute(|| EnsembleTable::of([own].into_iter().chain(others))).await)
    };
    let table = console.state.refusals.get_current(user.wants_current, user.credentials.clone(), gather).await?;
    // The other members filtered the paths for this member's address, not the user's. So filter them again.
    let mut table = compute(move || EnsembleTable::clone(&table)).await;
    hide_paths(&console.control, [&mut table.refusals, &mut table.candidate_refusals], user.access().await?).await?;
    Ok(Json(compute(move || json!(table)).await))
}
