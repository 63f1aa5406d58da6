//! The clients' login, as HTTP Basic authentication, for the routes that tell of keys.

use std::net::SocketAddr;

use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chickadee_base::types::key_access::{AccessRefusal, KeyAccess, KeyScope};
use zeroize::Zeroizing;

use super::{RouterState, refusal};
use chickadee_server::limits::AUTH_FAILURE_DELAY;

const NO_LOGIN: &str = "NOAUTH this tells of keys, so it needs the login of a client, or the admin \
                        socket: for the command line, set CHICKADEE_PASSWORD or use --socket";
const WRONG_LOGIN: &str = "WRONGPASS the user or the password is wrong, or the user is disabled";

/// The header with which the status page declines the browser's own login dialog.
const FROM_PAGE: &str = "x-requested-with";

/// The address of a request's connection, as an extension of the request.
#[derive(Clone, Copy)]
pub(in crate::admin) struct CallerAddress(pub(in crate::admin) SocketAddr);

/// Returns the decoded `user:password` of a request.
fn credentials(request: &Parts) -> Option<Zeroizing<Vec<u8>>> {
    let (scheme, encoded) =
        request.headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = scheme.eq_ignore_ascii_case("basic").then(|| STANDARD.decode(encoded.trim()))?;
    decoded.ok().map(Zeroizing::new)
}

/// Returns the refusal of a request, unless its caller may learn of these keys.
pub(super) async fn refuse_access(
    node: &RouterState,
    request: &Parts,
    scope: KeyScope<'_>,
) -> Option<Response> {
    if node.is_socket {
        return None;
    }
    let Some(&CallerAddress(from)) = request.extensions.get::<CallerAddress>() else {
        return Some(refusal(StatusCode::INTERNAL_SERVER_ERROR, "BUG: the caller has no address"));
    };
    let credentials = credentials(request);
    let login = credentials.as_ref().and_then(|it| {
        let mut parts = it.splitn(2, |byte| *byte == b':');
        parts.next().zip(parts.next())
    });
    let refused = node.source.check_key_access(KeyAccess { from, login, scope }).err()?;
    let mut response = match refused {
        AccessRefusal::NoLogin => refusal(StatusCode::UNAUTHORIZED, NO_LOGIN),
        AccessRefusal::WrongLogin { .. } => refusal(StatusCode::UNAUTHORIZED, WRONG_LOGIN),
        AccessRefusal::Undecided(why) => {
            return Some(refusal(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        AccessRefusal::Forbidden(why) => return Some(refusal(StatusCode::FORBIDDEN, why)),
    };
    if !request.headers.contains_key(FROM_PAGE) {
        let challenge = HeaderValue::from_static("Basic realm=\"chickadee\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    if refused == (AccessRefusal::WrongLogin { is_guess: true }) {
        tokio::time::sleep(AUTH_FAILURE_DELAY).await;
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    Some(response)
}
