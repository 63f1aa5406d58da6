//! The routes of admin HTTP. `actions` handles the `POST` requests, and `page` serves the status
//! page.
//!
//! - `GET /` the status page · `/metrics` Prometheus text · `/healthz` 200 while the process works
//!   · `/readyz[?majority&serving]` 200, or 503 with one reason per line
//! - `GET /v1/overview` the whole cluster · `/v1/events` the same each second, as server-sent
//!   events
//! - `GET /v1/status` · `/v1/members` · `/v1/ring` · `/v1/ring/locate?key=` ·
//!   `/v1/explain?key=[&db=]` · `/v1/peers` · `/v1/slots[?from=&to=&role=]` · `/v1/stats` ·
//!   `/v1/sd` · `/v1/cluster` · `/v1/converged` · `/v1/usage[?depth=]`
//! - `POST /v1/leave[?timeout=]` · `/v1/form` · `/v1/forget?member=` · `/v1/cluster?name=&value=` ·
//!   `/v1/cluster/upgrade` · `/v1/cluster/merge?id=` · `/v1/keys/add` (body: a secret file) ·
//!   `/v1/keys/use?id=` · `/v1/keys/remove?id=` · `/v1/reload`, and
//!   `GET /v1/keys` · `/v1/largest` · `/v1/leave/forecast` · `/v1/slowlog[?count=]` ·
//!   `/v1/settings` · `/v1/hotkeys[?count=]`: all routes in this item work only on the admin Unix
//!   socket
//!
//! `/v1/ring/locate`, `/v1/explain`, `/v1/slots` and `/v1/usage` tell of keys, so over TCP they
//! need the clients' `login`. The count and the digest of a slot show whether a key in it exists.
//!
//! The routes under `/v1/keys` manage the key ring that encrypts gossip, not cache keys.
//!
//! An error response has a status code and the body `{"error": …}`. The names of cache keys in a
//! query are percent-encoded bytes. In a response they are text, with invalid UTF-8 replaced.

mod actions;
mod login;
mod page;
mod usage;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, RawQuery, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use chickadee_base::types::key_access::KeyScope;
use chickadee_base::types::units::parse_span;
use chickadee_base::types::{Db, SLOTS};
use chickadee_system::config::keys;
use chickadee_system::runtime::clock::SystemClock;
pub(super) use login::CallerAddress;
use login::refuse_access;
use tokio::sync::Semaphore;

use crate::admin::overview_stream::events;
use crate::admin::response_cache::ResponseCache;
use crate::admin::stats::Stats;
use crate::admin::status::{Convergence, Refusal, Role, SlotFilter, Slots};
use crate::admin::survey_pacer::SurveyPacer;
use crate::admin::{AdminSource, AllowedHosts, exposition};
use crate::limits;

/// The state that the handlers share.
struct RouterState {
    source: Arc<dyn AdminSource>,
    /// A single permit for querying all members, so that concurrent requests do not multiply the
    /// load on the cluster.
    convergence_permit: Semaphore,
    surveys: SurveyPacer,
    /// Whether the requests come from the admin socket.
    is_socket: bool,
    clock: SystemClock,
    all_metrics: ResponseCache,
    all_slots: ResponseCache,
}

type Node = State<Arc<RouterState>>;

/// Returns the router. `allow_actions` is set for the admin socket, and enables the routes that
/// change state and the `GET` routes that work only on that socket.
pub(super) fn router(source: Arc<dyn AdminSource>, allow_actions: bool) -> Router {
    let shared = Arc::new(RouterState {
        source,
        convergence_permit: Semaphore::new(1),
        surveys: SurveyPacer::new(),
        is_socket: allow_actions,
        clock: SystemClock::new(),
        all_metrics: ResponseCache::default(),
        all_slots: ResponseCache::default(),
    });
    let router = Router::new()
        .route("/", get(page::page))
        .route("/metrics", get(metrics))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/v1/status", get(async |State(node): Node| Json(node.source.status())))
        .route("/v1/overview", get(overview))
        .route("/v1/events", get(async |State(node): Node| events(node.source.overviews())))
        .route("/v1/members", get(async |State(node): Node| Json(node.source.members())))
        .route("/v1/ring", get(async |State(node): Node| Json(node.source.ring())))
        .route("/v1/ring/locate", get(locate))
        .route("/v1/explain", get(explain))
        .route("/v1/peers", get(async |State(node): Node| Json(node.source.peers())))
        .route("/v1/slots", get(slots))
        .route("/v1/stats", get(stats))
        .route("/v1/usage", get(usage::usage))
        .route("/v1/hotkeys", get(usage::hot_keys))
        .route("/v1/slowlog", get(usage::slow_log))
        .route("/v1/sd", get(sd))
        .route("/v1/converged", get(converged))
        .route("/v1/cluster", get(async |State(node): Node| Json(node.source.facts())));
    let router = actions::ACTIONS.iter().fold(router, |router, (path, action)| {
        let refused = || post(async || refusal(StatusCode::FORBIDDEN, ACTIONS_REFUSED));
        router.route(path, if allow_actions { action() } else { refused() })
    });
    let router = if allow_actions { router.merge(actions::private()) } else { router };
    router
        .fallback(async || refusal(StatusCode::NOT_FOUND, "no such path"))
        .layer(DefaultBodyLimit::max(limits::ADMIN_BODY_MAX))
        .with_state(shared)
}

/// Paths that answer under any host name, because scrapers and load balancers use their own names.
const FOR_ANY_HOST: [&str; 3] = ["/metrics", "/healthz", "/readyz"];

/// Restricts `router` to requests for one of `hosts`, as a defence against DNS rebinding in
/// browsers. A request without a `Host` header is allowed: browsers always send one, so it comes
/// from another kind of client.
pub(super) fn for_hosts(router: Router, hosts: AllowedHosts) -> Router {
    let hosts = Arc::new(hosts);
    router.layer(from_fn(move |request: Request, next: Next| {
        let hosts = Arc::clone(&hosts);
        async move {
            let named = request.headers().get(header::HOST).map(HeaderValue::as_bytes);
            let named = named.map(String::from_utf8_lossy);
            let is_open = FOR_ANY_HOST.contains(&request.uri().path());
            match named.filter(|host| !is_open && !hosts.allows(host)) {
                Some(host) => refusal(StatusCode::FORBIDDEN, foreign(&host)),
                None => next.run(request).await,
            }
        }
    }))
}

fn foreign(host: &str) -> String {
    let setting = keys::ADMIN_HOSTS;
    format!("{host:?} is not a known name of this node: use its address, or add it to {setting}")
}

const ACTIONS_REFUSED: &str = "actions are taken on the admin socket only";

fn refusal(code: StatusCode, why: impl Into<String>) -> Response {
    (code, Json(Refusal { error: why.into() })).into_response()
}

async fn overview(State(node): Node) -> Response {
    let seen = Arc::clone(&node.source.overviews().borrow());
    Json(&seen.overview).into_response()
}

async fn metrics(State(node): Node) -> Response {
    let make = || exposition(node.source.as_ref()).into_bytes();
    large(node.all_metrics.get("", &node.clock, make), "text/plain; version=0.0.4; charset=utf-8")
}

fn large(answer: Option<Bytes>, kind: &'static str) -> Response {
    match answer {
        Some(answer) => ([(header::CONTENT_TYPE, kind)], answer).into_response(),
        None => refusal(StatusCode::SERVICE_UNAVAILABLE, UNREAD),
    }
}

const UNREAD: &str = "too many large responses are requested or unread: try again in a minute";

async fn readyz(State(node): Node, RawQuery(query): RawQuery) -> Response {
    let query = Query::of(query);
    let minority = match query.bytes("majority") {
        None | Some(b"false" | b"0") => None,
        Some(b"" | b"true" | b"1") => node.source.minority(),
        Some(_) => return refusal(StatusCode::BAD_REQUEST, "majority is true or false"),
    };
    let readiness = match query.bytes("serving") {
        None | Some(b"false" | b"0") => node.source.ready(),
        Some(b"" | b"true" | b"1") => node.source.serving(),
        Some(_) => return refusal(StatusCode::BAD_REQUEST, "serving is true or false"),
    };
    let mut reasons = readiness.err().unwrap_or_default();
    if let Some(minority) = minority.filter(|minority| !reasons.contains(minority)) {
        reasons.push(minority);
    }
    if reasons.is_empty() {
        return "ready\n".into_response();
    }
    let text = reasons.into_iter().map(|reason| reason + "\n").collect::<String>();
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

async fn stats(State(node): Node) -> Json<Stats> {
    Json(Stats::of(node.source.series()))
}

async fn sd(State(node): Node) -> impl IntoResponse {
    Json(node.source.targets())
}

async fn converged(State(node): Node) -> Json<Convergence> {
    let _one_at_a_time = node.convergence_permit.acquire().await;
    Json(node.source.converged().await)
}

async fn locate(State(node): Node, RawQuery(query): RawQuery, request: Parts) -> Response {
    match Query::of(query).key() {
        Ok(key) => refuse_access(&node, &request, KeyScope::Location(&key))
            .await
            .unwrap_or_else(|| Json(node.source.locate(&key)).into_response()),
        Err(why) => refusal(StatusCode::BAD_REQUEST, why),
    }
}

async fn explain(State(node): Node, RawQuery(query): RawQuery, request: Parts) -> Response {
    let query = Query::of(query);
    let asked = query.key().and_then(|key| Ok((query.db(node.source.database_count())?, key)));
    let (db, key) = match asked {
        Ok(asked) => asked,
        Err(why) => return refusal(StatusCode::BAD_REQUEST, why),
    };
    if let Some(refused) = refuse_access(&node, &request, KeyScope::Key(db, &key)).await {
        return refused;
    }
    Json(node.source.explain(db, Bytes::from(key)).await).into_response()
}

async fn slots(State(node): Node, RawQuery(query): RawQuery, request: Parts) -> Response {
    if let Some(refused) = refuse_access(&node, &request, KeyScope::All).await {
        return refused;
    }
    let query_text = query.clone().unwrap_or_default();
    let query = Query::of(query);
    match query.slots() {
        Ok(filter) => {
            let make = || {
                let slots = Slots { slots: node.source.slots(filter) };
                serde_json::to_vec(&slots).expect("slots have names and numbers only")
            };
            large(node.all_slots.get(&query_text, &node.clock, make), "application/json")
        }
        Err(why) => refusal(StatusCode::BAD_REQUEST, why),
    }
}

/// The parameters of a request, decoded to bytes.
struct Query(Vec<(Vec<u8>, Vec<u8>)>);

impl Query {
    fn of(query: Option<String>) -> Self {
        let query = query.unwrap_or_default();
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        Self(
            pairs
                .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
                .map(|(name, value)| (percent_decoded(name), percent_decoded(value)))
                .collect(),
        )
    }

    fn bytes(&self, name: &str) -> Option<&[u8]> {
        let found = self.0.iter().find(|(given, _)| given == name.as_bytes());
        found.map(|(_, value)| value.as_slice())
    }

    /// Returns a required parameter as text.
    fn text(&self, name: &str) -> Result<String, String> {
        let bytes = self.bytes(name).ok_or_else(|| format!("the parameter {name} is missing"))?;
        String::from_utf8(bytes.to_vec()).map_err(|_| format!("{name} is not text"))
    }

    fn key(&self) -> Result<Vec<u8>, String> {
        self.bytes("key")
            .map(<[u8]>::to_vec)
            .ok_or_else(|| "the parameter key is missing".to_owned())
    }

    fn number(&self, name: &str, default: u16) -> Result<u16, String> {
        let Some(text) = self.bytes(name) else { return Ok(default) };
        let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        number.ok_or_else(|| format!("{name} is not a number"))
    }

    fn key_id(&self) -> Result<u8, String> {
        let id = self.text("id")?;
        id.parse().map_err(|_| format!("the id of a key is 0 to 255, not {id:?}"))
    }

    fn db(&self, count: u8) -> Result<Db, String> {
        let number = self.number("db", 0)?;
        let db = u8::try_from(number).ok().filter(|db| *db < count).and_then(Db::from_number);
        db.ok_or_else(|| format!("db is 0 to {}: see `client.databases`", count.saturating_sub(1)))
    }

    fn slots(&self) -> Result<SlotFilter, String> {
        let role = match self.bytes("role") {
            None | Some(b"") => None,
            Some(b"primary") => Some(Role::Primary),
            Some(b"replica") => Some(Role::Replica),
            Some(_) => return Err("role is primary or replica".to_owned()),
        };
        let filter =
            SlotFilter { from: self.number("from", 0)?, to: self.number("to", SLOTS - 1)?, role };
        if filter.from > filter.to || filter.to >= SLOTS {
            return Err(format!("slots are 0 to {}, from the lower to the higher", SLOTS - 1));
        }
        Ok(filter)
    }

    fn timeout(&self) -> Result<Option<Duration>, String> {
        let Some(text) = self.bytes("timeout") else { return Ok(None) };
        let text = String::from_utf8_lossy(text);
        parse_span(&text).map(Some).map_err(|error| error.to_string())
    }
}

/// Decodes percent escapes such as `%41`, and `+` as a space. An invalid escape is kept as it is.
fn percent_decoded(text: &str) -> Vec<u8> {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).collect()
}

#[cfg(test)]
pub(super) mod tests;
