//! The handlers of actions, which are `POST` requests on the admin Unix socket. A node that refuses
//! an action responds with 409 and the reason.

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Json, Router};
use bytes::Bytes;
use serde::Serialize;
use serde_json::json;

use super::{Node, Query, RouterState, refusal};

/// Makes the handler of an action.
type Action = fn() -> MethodRouter<Arc<RouterState>>;

/// Every action by its path.
pub(super) const ACTIONS: [(&str, Action); 11] = [
    ("/v1/leave", || post(leave)),
    ("/v1/leave/cancel", || post(cancel_leave)),
    ("/v1/form", || post(form)),
    ("/v1/reload", || post(reload)),
    ("/v1/forget", || post(forget)),
    ("/v1/cluster", || post(set_fact)),
    ("/v1/cluster/upgrade", || post(upgrade)),
    ("/v1/cluster/merge", || post(merge)),
    ("/v1/keys/add", || post(add_key)),
    ("/v1/keys/use", || post(use_key)),
    ("/v1/keys/remove", || post(remove_key)),
];

/// Returns the read-only routes that are available only on the Unix socket, not over TCP.
pub(super) fn private() -> Router<Arc<RouterState>> {
    Router::new()
        .route("/v1/keys", get(keys))
        .route("/v1/largest", get(largest))
        .route("/v1/leave/forecast", get(forecast_leave))
        .route("/v1/settings", get(async |State(node): Node| Json(node.source.settings())))
}

fn bad_request(why: String) -> Response {
    refusal(StatusCode::BAD_REQUEST, why)
}

fn action_response(outcome: Result<impl Serialize, String>) -> Response {
    match outcome {
        Ok(done) => Json(done).into_response(),
        Err(why) => refusal(StatusCode::CONFLICT, why),
    }
}

async fn leave(State(node): Node, RawQuery(query): RawQuery) -> Response {
    let query = Query::of(query);
    let force = match query.bytes("force") {
        None | Some(b"false") => false,
        Some(b"true") => true,
        Some(_) => return bad_request("force is true or false".to_owned()),
    };
    match query.timeout() {
        Ok(timeout) => action_response(node.source.leave(timeout, force).await),
        Err(why) => bad_request(why),
    }
}

async fn forecast_leave(State(node): Node) -> Response {
    action_response(node.source.forecast_leave().await)
}

async fn cancel_leave(State(node): Node) -> Response {
    action_response(node.source.cancel_leave().await.map(|()| json!({})))
}

async fn form(State(node): Node) -> Response {
    action_response(node.source.form().await)
}

async fn reload(State(node): Node) -> Response {
    action_response(node.source.reload().await)
}

async fn forget(State(node): Node, RawQuery(query): RawQuery) -> Response {
    match Query::of(query).text("member") {
        Ok(member) => action_response(node.source.forget(member).await),
        Err(why) => bad_request(why),
    }
}

async fn set_fact(State(node): Node, RawQuery(query): RawQuery) -> Response {
    let query = Query::of(query);
    match query.text("name").and_then(|name| Ok((name, query.text("value")?))) {
        Ok((name, value)) => action_response(node.source.set_fact(name, value).await),
        Err(why) => bad_request(why),
    }
}

async fn upgrade(State(node): Node) -> Response {
    action_response(node.source.upgrade().await)
}

async fn merge(State(node): Node, RawQuery(query): RawQuery) -> Response {
    match Query::of(query).text("id").map(|id| id.parse()) {
        Ok(Ok(id)) => action_response(node.source.merge(id).await.map(|()| json!({}))),
        Ok(Err(error)) => bad_request(format!("id is not 16 hex digits: {error}")),
        Err(why) => bad_request(why),
    }
}

async fn keys(State(node): Node) -> Response {
    action_response(node.source.keys().await)
}

async fn largest(State(node): Node) -> Response {
    action_response(node.source.largest().await)
}

async fn add_key(State(node): Node, contents: Bytes) -> Response {
    action_response(node.source.add_key(contents).await)
}

async fn use_key(State(node): Node, RawQuery(query): RawQuery) -> Response {
    match Query::of(query).key_id() {
        Ok(id) => action_response(node.source.use_key(id).await),
        Err(why) => bad_request(why),
    }
}

async fn remove_key(State(node): Node, RawQuery(query): RawQuery) -> Response {
    match Query::of(query).key_id() {
        Ok(id) => action_response(node.source.remove_key(id).await),
        Err(why) => bad_request(why),
    }
}
