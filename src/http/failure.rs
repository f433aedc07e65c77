//! The error response to an HTTP request on the admin port.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ringkeeper_remote::codes::{self, Code};
use serde_json::json;

use super::Unanswered;

/// A status, and `{"error": "..."}` as the body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub status: StatusCode,
    /// The cause, and what the caller can do.
    pub error: String,
}

impl Failure {
    pub fn new(status: StatusCode, error: impl Into<String>) -> Failure {
        Failure { status, error: error.into() }
    }

    pub fn with_code(self, code: Code) -> CodedFailure {
        CodedFailure { failure: self, code }
    }
}

impl From<Unanswered> for Failure {
    fn from(why: Unanswered) -> Failure {
        Failure::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        CodedFailure::from(self).into_response()
    }
}

/// A failure with a machine-readable code for the command-line tools. A separate type, because a new field in the
/// published [`Failure`] would break dependent programs.
pub struct CodedFailure {
    pub failure: Failure,
    pub code: Code,
}

impl CodedFailure {
    pub fn respond_with(&self, body: impl IntoResponse) -> Response {
        (self.failure.status, [(codes::HEADER, self.code.name())], body).into_response()
    }
}

impl From<Failure> for CodedFailure {
    fn from(failure: Failure) -> CodedFailure {
        failure.with_code(Code::Other)
    }
}

impl From<Unanswered> for CodedFailure {
    fn from(why: Unanswered) -> CodedFailure {
        Failure::from(why).into()
    }
}

/// For the routes of the console's pages, which only show the message.
impl From<CodedFailure> for Failure {
    fn from(coded: CodedFailure) -> Failure {
        coded.failure
    }
}

impl IntoResponse for CodedFailure {
    fn into_response(self) -> Response {
        self.respond_with(Json(json!({ "error": self.failure.error })))
    }
}
