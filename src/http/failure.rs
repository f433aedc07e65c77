//! The error response to an HTTP request on the admin port.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ringkeeper_remote::codes::{self, Code};
use serde_json::json;

use super::Unanswered;

/// A status, a code in a header, and `{"error": "..."}` as the body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub status: StatusCode,
    /// The cause, and what the caller can do.
    pub error: String,
    /// Commands act on this, and only print `error`.
    pub code: Code,
}

impl Failure {
    pub fn new(status: StatusCode, error: impl Into<String>) -> Failure {
        Failure { status, error: error.into(), code: Code::Other }
    }

    pub fn with_code(self, code: Code) -> Failure {
        Failure { code, ..self }
    }

    pub(crate) fn respond_with(&self, body: impl IntoResponse) -> Response {
        (self.status, [(codes::HEADER, self.code.name())], body).into_response()
    }
}

impl From<Unanswered> for Failure {
    fn from(why: Unanswered) -> Failure {
        Failure::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        self.respond_with(Json(json!({ "error": self.error })))
    }
}
