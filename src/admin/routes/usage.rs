//! The handlers of `/v1/usage` and `/v1/hotkeys`.

use std::sync::Mutex;
use std::time::Duration;

use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio::sync::Semaphore;

use crate::admin::usage::{COUNT_DEFAULT, COUNT_MAX, DEPTH_MAX};
use crate::runtime::clock::{Clock, SystemClock};
use crate::runtime::tasks::lock;
use crate::types::Instant;

use super::{Node, Query, refusal};

/// The longest pause between two surveys.
const PAUSE_MAX: Duration = Duration::from_millis(500);

const NAMES_REFUSED: &str = "the names of keys are shown on the admin socket only";

/// Runs one survey of the cluster at a time, with pauses, because each makes all nodes work.
pub(super) struct SurveyPacer {
    permit: Semaphore,
    next_start: Mutex<Instant>,
}

impl SurveyPacer {
    pub(super) const fn new() -> Self {
        Self { permit: Semaphore::const_new(1), next_start: Mutex::new(Instant::ORIGIN) }
    }

    /// Runs a survey, and delays the next one by twice the time that it took.
    async fn run<T>(&self, clock: &SystemClock, survey: impl Future<Output = T>) -> T {
        let _one_at_a_time = self.permit.acquire().await;
        let pause = lock(&self.next_start).saturating_since(clock.now());
        tokio::time::sleep(pause).await;
        let began = clock.now();
        // This pause applies if the client disconnects, while the nodes still do the work.
        *lock(&self.next_start) = began + PAUSE_MAX;
        let answer = survey.await;
        let ended = clock.now();
        *lock(&self.next_start) = ended + PAUSE_MAX.min(ended.saturating_since(began) * 2);
        answer
    }
}

/// Returns a parameter that is a number from 1 to `max`.
fn bounded(query: Option<String>, name: &str, default: u8, max: u8) -> Result<u8, String> {
    let number = Query::of(query).number(name, default.into()).ok();
    let number = number.and_then(|number| u8::try_from(number).ok());
    number.filter(|it| (1..=max).contains(it)).ok_or_else(|| format!("{name} is 1 to {max}"))
}

pub(super) async fn usage(State(node): Node, RawQuery(query): RawQuery) -> Response {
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
