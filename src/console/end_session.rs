//! The console's button that ends a client's session.

use axum::Json;
use ringkeeper_config::ConsoleMode;
use ringkeeper_http::end_session::{Target, end};

use super::user::User;
use super::{Answer, forbidden};

pub(super) async fn from_console(user: User, Json(target): Json<Target>) -> Answer {
    if user.console.control.config.console.mode != ConsoleMode::Write {
        return Err(forbidden(
            "this console is read-only: use `ringkeeper end-session`, or set ringkeeper.console=write",
        ));
    }
    end(user.console.control.clone(), target, user.ids).await
}
