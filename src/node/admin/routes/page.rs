//! The status page: a single file, with a content security policy that allows nothing else.

use std::sync::LazyLock;

use axum::http::{HeaderName, header};
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

const PAGE: &str = include_str!("../status.html");

/// The content security policy. It allows the page's own style and script by their hashes, so code
/// injected through a member's name would not run, and nothing is loaded from elsewhere.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |tag| {
        let open = format!("<{tag}>");
        let close = format!("</{tag}>");
        let inside = PAGE.split_once(&open).and_then(|(_, rest)| rest.split_once(&close));
        let inside = inside.map_or("", |(inside, _)| inside);
        format!("'sha256-{}'", STANDARD.encode(digest(&SHA256, inside.as_bytes())))
    };
    let style = hash("style");
    let script = hash("script");
    format!(
        "default-src 'none'; connect-src 'self'; img-src data:; style-src {style}; \
         script-src {script}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
});

pub(super) async fn page() -> impl IntoResponse {
    let headers: [(HeaderName, &str); 2] = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, &POLICY),
    ];
    (headers, PAGE)
}
