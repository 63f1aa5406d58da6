//! A client of a node's admin HTTP API, over TCP or the Unix socket.

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use chickadee_base::types::text::escaped;
use chickadee_node::admin::status::Refusal;
use chickadee_system::config::keys;
use chickadee_system::config::settings::find;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::input_file::is_absent;
use chickadee_system::runtime::net::os_resolve;
use chickadee_system::runtime::tasks;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::cli::answer::Field;
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::login::basic_authorization;
use crate::cli::output::printable;
use crate::cli::sources;

/// The timeout of a query (a `GET` request). For an action (a `POST` request, such as that of
/// `leave`), the caller passes the timeout.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The largest response that is read.
const ANSWER_MAX: usize = 64 << 20;

/// The admin socket of a node that runs as a system service.
const SYSTEM_SOCKET: &str = "/run/chickadee/admin.sock";

/// A client of one node's admin API. Each request opens a new connection.
#[derive(Clone, Debug)]
pub(super) enum AdminClient {
    /// `host:port`.
    Tcp(String),
    /// The path of the Unix socket.
    Unix(PathBuf),
}

impl fmt::Display for AdminClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => f.write_str(address),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

impl AdminClient {
    /// Returns the client for a read-only subcommand: for the node that the flags select, or else
    /// for the default admin address.
    pub(super) fn for_query(common: &Common) -> Result<Self, Failure> {
        match (&common.socket, &common.addr) {
            (Some(socket), _) => Ok(Self::Unix(socket.clone())),
            (None, Some(address)) => Self::tcp(address),
            (None, None) => {
                let default = find(keys::ADMIN_LISTEN).map_or("", |row| row.default);
                Self::tcp(default)
            }
        }
    }

    /// Returns the client for an action, which needs a Unix socket: the socket that the flags
    /// select, or else the default socket. With `--addr`, the node is first asked for the path of
    /// its socket.
    pub(super) async fn for_action(common: &Common) -> Result<Self, Failure> {
        match (&common.socket, &common.addr) {
            (Some(socket), _) => Ok(Self::Unix(socket.clone())),
            (None, Some(address)) => Self::tcp(address)?.local_socket().await,
            (None, None) if !is_absent(SYSTEM_SOCKET) => Ok(Self::Unix(SYSTEM_SOCKET.into())),
            (None, None) => Ok(Self::Unix(sources::machine().data_dir.join("admin.sock"))),
        }
    }

    /// Returns the client for a query that needs a Unix socket. If no flag selects a node and none
    /// is at the default socket, that is the node at the default admin address. Actions do not look
    /// there: they could change another node than the user means.
    pub(super) async fn for_private_query(common: &Common) -> Result<Self, Failure> {
        let usual = Self::for_action(common).await?;
        if !common.names_a_node()
            && let Err(Failure::Unreachable(first)) = usual.text("/healthz").await
        {
            return Self::for_query(common)?.local_socket().await.map_err(
                |failure| match failure {
                    Failure::Unreachable(second) => {
                        Failure::Unreachable(format!("{first}; {second}"))
                    }
                    other => other,
                },
            );
        }
        Ok(usual)
    }

    /// Returns a client for the socket of the same node, which must run on this host.
    async fn local_socket(&self) -> Result<Self, Failure> {
        let status: Value = self.get("/v1/status").await?;
        let node = Field(&status).at("node");
        let advice = match node.at("socket").text() {
            Some(socket) if !is_absent(socket) => {
                // Nodes on different hosts usually have the same path.
                let local = Self::Unix(socket.into());
                let found: Value = local.get("/v1/status").await?;
                if found["node"]["id"] == node.0["id"] {
                    return Ok(local);
                }
                format!("because here {} belongs to another node", node.at("socket"))
            }
            Some(_) => format!("where the socket is {}", node.at("socket")),
            None => "with --socket".to_owned(),
        };
        Err(Failure::Usage(format!(
            "{} takes actions on its admin socket only: run this on its own host, {advice}",
            node.at("name")
        )))
    }

    /// Returns a client for an admin address, or for the URL of a page at that address.
    pub(super) fn tcp(given: &str) -> Result<Self, Failure> {
        if given.contains('@') {
            let why = "the admin address must have no login: set CHICKADEE_PASSWORD instead";
            return Err(Failure::Usage(why.to_owned()));
        }
        let in_url = given.strip_prefix("http://").and_then(|rest| rest.split('/').next());
        let address = in_url.unwrap_or(given);
        let has_port = address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
        });
        if has_port && !address.contains('/') {
            Ok(Self::Tcp(address.to_owned()))
        } else {
            Err(Failure::Usage(format!("not HOST:PORT or http://HOST:PORT/: {given:?}")))
        }
    }

    /// Returns the host of the admin address, or loopback for a socket.
    pub(super) fn host(&self) -> &str {
        match self {
            Self::Tcp(address) => address.rsplit_once(':').map_or("", |(host, _)| host),
            Self::Unix(_) => "127.0.0.1",
        }
    }

    /// Returns the decoded response to `GET path`.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.answer(Method::GET, path, Bytes::new(), TIMEOUT).await
    }

    /// Returns the response to `GET path`, or `None` if the node's release lacks that route.
    pub(super) async fn get_if_offered<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Option<T>, Failure> {
        let (code, body) = self.send_within(Method::GET, path, Bytes::new(), TIMEOUT).await?;
        if lacks_route(code, &body) {
            return Ok(None);
        }
        self.decode(path, code, &body).map(Some)
    }

    /// Returns the decoded response to `POST path`.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<T, Failure> {
        self.answer(Method::POST, path, Bytes::new(), timeout).await
    }

    /// Returns the decoded response to `POST path` with a body.
    pub(super) async fn post_body<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<T, Failure> {
        self.answer(Method::POST, path, body, timeout).await
    }

    /// Returns the response to `GET path` as text.
    pub(super) async fn text(&self, path: &str) -> Result<String, Failure> {
        let (code, body) = self.send_within(Method::GET, path, Bytes::new(), TIMEOUT).await?;
        if code != StatusCode::OK {
            return Err(Failure::Failed(format!("{self} answered {code} to {path}")));
        }
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Returns the reasons why the node is not ready. The list is empty if it is ready.
    pub(super) async fn reasons(&self) -> Result<Vec<String>, Failure> {
        let (code, body) = self.send_within(Method::GET, "/readyz", Bytes::new(), TIMEOUT).await?;
        unready_reasons(code, &body)
            .ok_or_else(|| Failure::Failed(format!("{self} answered {code} to /readyz")))
    }

    async fn answer<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<T, Failure> {
        let (code, body) = self.send_within(method, path, body, timeout).await?;
        self.decode(path, code, &body)
    }

    fn decode<T: DeserializeOwned>(
        &self,
        path: &str,
        code: StatusCode,
        body: &[u8],
    ) -> Result<T, Failure> {
        if lacks_route(code, body) {
            let route = path.split_once('?').map_or(path, |(route, _)| route);
            return Err(Failure::Failed(format!(
                "the node at {self} does not offer {route}: it runs another release"
            )));
        }
        if code != StatusCode::OK {
            let refused = serde_json::from_slice::<Refusal>(body);
            let why = refused
                .map_or_else(|_| format!("answered {code}"), |refusal| escaped(&refusal.error));
            return Err(Failure::Failed(why));
        }
        serde_json::from_slice(body).map_err(|error| self.unreadable(&error))
    }

    /// Returns the failure for a response that cannot be decoded.
    pub(super) fn unreadable(&self, error: &serde_json::Error) -> Failure {
        Failure::Failed(format!(
            "the node at {self} sent a response that cannot be decoded: {error}"
        ))
    }

    async fn send_within(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), Failure> {
        let late =
            || Failure::TimedOut(format!("the node at {self} did not answer within {timeout:?}"));
        let request = || Request::builder().method(method.clone()).uri(path);
        let exchange = async {
            let answer = self.send(request(), body.clone()).await?;
            // The password travels unencrypted, so it is sent only to a node that asks for it.
            if answer.0 == StatusCode::UNAUTHORIZED
                && serde_json::from_slice::<Refusal>(&answer.1).is_ok()
                && let Some(login) = basic_authorization()?
            {
                return self.send(request().header(AUTHORIZATION, login), body.clone()).await;
            }
            Ok(answer)
        };
        within(timeout, Box::pin(exchange)).await.ok_or_else(late)?
    }

    async fn send(&self, request: Builder, body: Bytes) -> Result<(StatusCode, Bytes), Failure> {
        let unreachable =
            |error: io::Error| Failure::Unreachable(format!("no node answers at {self}: {error}"));
        match self {
            Self::Tcp(address) => {
                let addresses = os_resolve(address).await.map_err(unreachable)?;
                let stream = TcpStream::connect(addresses.as_slice()).await.map_err(unreachable)?;
                // Send the IP address as `Host`, because a node rejects host names that it does not
                // know.
                let host = stream.peer_addr().map_err(unreachable)?.to_string();
                self.exchange(stream, request.header(HOST, host), body).await
            }
            Self::Unix(socket) => {
                let stream = UnixStream::connect(socket).await.map_err(unreachable)?;
                self.exchange(stream, request.header(HOST, "localhost"), body).await
            }
        }
    }

    async fn exchange(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        request: Builder,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), Failure> {
        let lost = |error: hyper::Error| {
            Failure::Unreachable(if error.is_parse() {
                format!("{self} does not speak HTTP: it is not a node's admin address")
            } else {
                format!("the connection to {self} was lost: {error}")
            })
        };
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
        let _ends_with_the_sender = tasks::spawn("admin client", async {
            let _its_fault_shows_at_the_sender = connection.await;
        });
        let request = request
            .body(Full::new(body))
            .map_err(|error| Failure::Usage(format!("not a request that can be made: {error}")))?;
        let response = sender.send_request(request).await.map_err(lost)?;
        let code = response.status();
        let body = Limited::new(response.into_body(), ANSWER_MAX).collect().await;
        let body = body.map_err(|error| {
            Failure::Unreachable(format!("the answer of {self} was cut off: {error}"))
        })?;
        Ok((code, body.to_bytes()))
    }
}

/// Returns whether this is a node's response to an unknown route. The 404 of another HTTP server
/// has a different body.
fn lacks_route(code: StatusCode, body: &[u8]) -> bool {
    code == StatusCode::NOT_FOUND && serde_json::from_slice::<Refusal>(body).is_ok()
}

/// Returns the reasons in a response to `/readyz`, or `None` if its status means neither ready nor
/// not ready.
fn unready_reasons(code: StatusCode, body: &[u8]) -> Option<Vec<String>> {
    let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    match code {
        StatusCode::OK => Some(Vec::new()),
        StatusCode::SERVICE_UNAVAILABLE => Some(lines.map(printable).collect()),
        _ => None,
    }
}

/// Percent-encodes text for a query parameter.
pub(super) fn query_escaped(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    let escape =
        |byte: u8| if plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") };
    text.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_escaped_byte_by_byte() {
        assert_eq!(query_escaped("a b&ä"), "a%20b%26%C3%A4");
    }

    #[test]
    fn only_status_200_means_ready() {
        assert_eq!(unready_reasons(StatusCode::OK, b"ready\n"), Some(Vec::new()));
        let reasons = unready_reasons(StatusCode::SERVICE_UNAVAILABLE, b"joining\nsyncing\n");
        assert_eq!(reasons.unwrap(), ["joining", "syncing"]);
        assert_eq!(unready_reasons(StatusCode::BAD_GATEWAY, b""), None);
    }

    #[test]
    fn an_address_needs_its_port() {
        assert!(AdminClient::tcp("localhost:9400").is_ok());
        let with_login = AdminClient::tcp("http://ada:hunter2@localhost:9400/");
        assert!(matches!(with_login, Err(Failure::Usage(why)) if !why.contains("hunter2")));
        assert_eq!(AdminClient::tcp("[::1]:9400").unwrap().host(), "[::1]");
        for wrong in ["localhost", ":1", "a:0", "a:b", "", "http://a/", "redis://a:1"] {
            assert!(AdminClient::tcp(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_url_stands_for_its_address() {
        for url in ["http://[::1]:9400", "http://[::1]:9400/", "http://[::1]:9400/metrics"] {
            assert_eq!(AdminClient::tcp(url).unwrap().to_string(), "[::1]:9400");
        }
    }
}
