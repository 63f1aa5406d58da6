//! The handlers of `/v1/usage`, `/v1/hotkeys` and `/v1/slowlog`.

use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use chickadee_base::types::key_access::KeyScope;

use super::{Node, Query, refusal, refuse_access};
use crate::admin::usage::{COUNT_DEFAULT, COUNT_MAX, DEPTH_MAX};

const NAMES_REFUSED: &str = "the names of keys are shown on the admin socket only";

/// Returns a parameter that is a number from 1 to `max`.
fn bounded(query: Option<String>, name: &str, default: u8, max: u8) -> Result<u8, String> {
    let number = Query::of(query).number(name, default.into()).ok();
    let number = number.and_then(|number| u8::try_from(number).ok());
    number.filter(|it| (1..=max).contains(it)).ok_or_else(|| format!("{name} is 1 to {max}"))
}

pub(super) async fn usage(
    State(node): Node,
    RawQuery(query): RawQuery,
    request: Parts,
) -> Response {
    if let Some(refused) = refuse_access(&node, &request, KeyScope::All).await {
        return refused;
    }
    match bounded(query, "depth", 1, DEPTH_MAX) {
        Ok(depth) => {
            let survey = node.source.usage(depth, node.is_socket);
            Json(node.surveys.run(&node.clock, survey).await).into_response()
        }
        Err(why) => refusal(StatusCode::BAD_REQUEST, why),
    }
}

pub(super) async fn hot_keys(State(node): Node, RawQuery(query): RawQuery) -> Response {
    if !node.is_socket {
        return refusal(StatusCode::FORBIDDEN, NAMES_REFUSED);
    }
    match bounded(query, "count", COUNT_DEFAULT, COUNT_MAX) {
        Ok(count) => {
            Json(node.surveys.run(&node.clock, node.source.hot_keys(count)).await).into_response()
        }
        Err(why) => refusal(StatusCode::BAD_REQUEST, why),
    }
}

pub(super) async fn slow_log(State(node): Node, RawQuery(query): RawQuery) -> Response {
    if !node.is_socket {
        return refusal(StatusCode::FORBIDDEN, NAMES_REFUSED);
    }
    match bounded(query, "count", COUNT_DEFAULT, COUNT_MAX) {
        Ok(count) => {
            Json(node.surveys.run(&node.clock, node.source.slow_log(count)).await).into_response()
        }
        Err(why) => refusal(StatusCode::BAD_REQUEST, why),
    }
}
