//! Serves the console's static files, which are embedded unchanged from `assets/`. There is no build step.

use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

macro_rules! assets {
    ($($name:literal,)*) => { &[$(($name, include_str!(concat!("assets/", $name))),)*] };
}

const ASSETS: &[(&str, &str)] = assets![
    "api.js",
    "app.js",
    "base.css",
    "drafts.js",
    "format.js",
    "index.html",
    "logo.svg",
    "pages.css",
    "pages/access.js",
    "pages/activity.js",
    "pages/clients.js",
    "pages/ensemble.js",
    "pages/health.js",
    "pages/history.js",
    "pages/locks.js",
    "pages/manual.js",
    "pages/member.js",
    "pages/metrics.js",
    "pages/session.js",
    "pages/settings.js",
    "pages/takeover.js",
    "pages/tree.js",
    "parts.js",
    "past/changes.js",
    "past/difference.js",
    "past/undo.js",
    "status.css",
    "status.js",
    "timeline.js",
    "tree/change.js",
    "tree/children.js",
    "tree/crumbs.js",
    "tree/export.js",
    "tree/outline.js",
    "tree/search.js",
    "tree/value.js",
    "tree/xml.js",
    "tree/znode.js",
    "vendor/licences.txt",
    "vendor/preact.js",
    "vendor/uplot.css",
    "vendor/uplot.js",
];

pub(super) async fn serve(uri: Uri, request: HeaderMap) -> Response {
    let wanted = uri.path().strip_prefix("/assets/").unwrap_or("index.html");
    let Some((name, text)) = ASSETS.iter().find(|(name, _)| *name == wanted) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    // The browser asks each time, so it never mixes the files of two versions.
    let tag = format!("\"{:08x}\"", crc32c::crc32c(text.as_bytes()));
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-cache"), (header::ETAG, &tag)];
    if request.get(header::IF_NONE_MATCH).is_some_and(|known| *known == tag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, *text).into_response()
}
