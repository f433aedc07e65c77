//! Tells the operator when a request for a snapshot gets none. A backup job that runs plain `curl` stores the error
//! as its backup and exits with 0, so nobody else would notice.

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use ringkeeper_remote::codes::{self, Code};
use ringkeeper_remote::http::USER_AGENT;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::Throttle;

use super::{Caller, Control, commands, locked};

/// Anybody who reaches the port can cause these lines.
pub(crate) const LOG_THROTTLE: Throttle = Throttle::new(5, 60_000);

/// Judges by the response, so that it covers every way of refusing.
pub(crate) async fn observe(State(control): State<Control>, request: Request, next: Next) -> Response {
    if !commands::is_snapshot(request.uri().path(), &control) {
        return next.run(request).await;
    }
    let (head, body) = request.into_parts();
    let caller = Caller::of(&head).address;
    let is_own_command = head.headers.get(header::USER_AGENT).is_some_and(|it| it == USER_AGENT);
    let response = next.run(Request::from_parts(head, body)).await;
    // Every failure has a code, but some have status 200.
    let code = response.headers().get(codes::HEADER).map(|it| Code::of(it.to_str().ok(), ""));
    if let Some(code) = code {
        // `ringkeeper backup` goes on to another member, and fails if none serves it.
        if is_own_command {
            return response;
        }
        if let Some(left_out) = locked(&control.refused_snapshots).allow(clock::mono()) {
            let why = cause(response.status(), code);
            tracing::warn!(code = "RK5005", %caller, left_out, "a request for a snapshot was refused, so a backup job may be saving nothing: {why}");
        }
    }
    let refused = code.map(|_| clock::now().wall);
    let _ = control.machines.replica(move |replica, _, _| replica.recovery_points().refused = refused).await;
    response
}

/// The response's own message is not logged, because it can quote the request.
fn cause(status: StatusCode, code: Code) -> &'static str {
    match (status, code) {
        (_, Code::SwitchedOff) => "admin.snapshot.enabled is false",
        (_, Code::RateLimited) => "another snapshot is running, or ran too recently",
        (StatusCode::UNAUTHORIZED, _) => "the caller has no valid login",
        (StatusCode::FORBIDDEN, _) => "the caller is not an operator, or has used an unknown host name",
        (StatusCode::METHOD_NOT_ALLOWED, _) => "the command takes GET",
        _ => "this server is not serving, or could not take the snapshot",
    }
}
