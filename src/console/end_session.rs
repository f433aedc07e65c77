//! The console's button that ends a client's session.

use std::sync::Arc;

use axum::routing::post;
use axum::{Json, Router};
use ringkeeper_config::ConsoleMode;
use ringkeeper_http::end_session::{Target, end};

use super::user::User;
use super::{Answer, Console, forbidden};

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/api/end-session", post(from_console))
}

async fn from_console(user: User, Json(target): Json<Target>) -> Answer {
    if user.console.control.config.console.mode != ConsoleMode::Write {
        return Err(forbidden(
            "this console is read-only: use `ringkeeper end-session`, or set ringkeeper.console=write",
        ));
    }
    end(user.console.control.clone(), target, user.ids).await
}
