//! Checks the address, host name and origin of every console request, and adds security headers to the response.
//!
//! A hostile page in an operator's browser can send requests to loopback, but cannot forge `Origin`. It can also point
//! its own name at this server (DNS rebinding), but then `Host` has that name.

use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_wire::base::limits;
use tokio::time::{Instant, timeout_at};

use super::{Console, bad_request, forbidden};
use ringkeeper_http::{Caller, Control, Failure, origin};

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) async fn guard(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let deadline = Instant::now() + Duration::from_millis(limits::CONSOLE_REQUEST_MS);
    let timeout_message = "the console has not finished in time; a change may or may not have been made";
    let too_late = |_| Failure::new(StatusCode::SERVICE_UNAVAILABLE, timeout_message);
    // This route waits for a session timeout, so it limits its own time.
    let limits_itself = request.uri().path() == "/api/end-session";
    let admitted = async {
        let (head, mut body) = request.into_parts();
        check_address(&console.control, &head)?;
        check_host(&console, &head).await?;
        check_origin(&head)?;
        if limits_itself {
            // The caller still has only the usual time for sending its request.
            body =
                to_bytes(body, limits::HTTP_BODY_BYTES_MAX).await.map_err(|why| bad_request(why.to_string()))?.into();
        }
        Ok::<_, Failure>(Request::from_parts(head, body))
    };
    let answer = async {
        let answered = next.run(timeout_at(deadline, admitted).await.map_err(too_late)??);
        if limits_itself { Ok(answered.await) } else { timeout_at(deadline, answered).await.map_err(too_late) }
    };
    let mut response = answer.await.into_response();
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn header_text<'a>(request: &'a Parts, header: &str) -> Option<&'a str> {
    request.headers.get(header).map(|value| value.to_str().unwrap_or_default())
}

/// Checks `ringkeeper.consoleAddresses`. Behind a proxy, both the proxy and the original caller must be allowed.
fn check_address(control: &Control, request: &Parts) -> Result<(), Failure> {
    // Let the super user read the health page from any address, because `ringkeeper status` fetches it from every
    // member. This exposes nothing new: the super user can download all data from this port anyway.
    if request.uri.path() == "/api/health"
        && control.identify(request).is_ok_and(|ids| ids.iter().any(|id| id.scheme == SUPER))
    {
        return Ok(());
    }
    let networks = &control.config.console.networks;
    let is_proxied = origin::is_proxied(&request.headers);
    for address in [Some(Caller::of(request).address.ip()), control.address_of(request)] {
        let address = address.ok_or_else(|| forbidden("X-Forwarded-For does not end with an address"))?;
        // Loopback is always allowed, except through a local proxy, whose callers could be anywhere.
        let is_local = address.is_loopback() && !is_proxied;
        if !is_local && !networks.iter().any(|network| network.contains(&address)) {
            return Err(forbidden(format!(
                "the console does not answer {address}: add it to ringkeeper.consoleAddresses"
            )));
        }
    }
    Ok(())
}

async fn check_host(console: &Console, request: &Parts) -> Result<(), Failure> {
    let host = origin::host(&request.headers).unwrap_or_default();
    let is_known = origin::is_allowed_host(&host, &console.control.config.console)
        || console.admin_ports().await?.iter().any(|(_, address)| address.host.eq_ignore_ascii_case(&host));
    if !is_known {
        return Err(forbidden(format!("the console is not known as {host}: add it to ringkeeper.consoleHosts")));
    }
    Ok(())
}

/// Refuses requests from other sites' pages, except for links to `/`. Browsers reveal the source in `Sec-Fetch-Site` or
/// `Origin`. Other programs send neither header, and pass.
fn check_origin(request: &Parts) -> Result<(), Failure> {
    let is_cross_site = match header_text(request, "sec-fetch-site") {
        Some(site) => !matches!(site, "same-origin" | "none"),
        None => header_text(request, "origin").is_some_and(|it| it.split("://").nth(1) != header_text(request, "host")),
    };
    if is_cross_site && request.uri.path() != "/" {
        return Err(forbidden("the request comes from a page that is not this console"));
    }
    Ok(())
}
