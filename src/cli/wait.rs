//! `status --wait`: waits until a node is ready, or its cluster has converged or is fully
//! replicated. *Converged* means that every alive member is ready and has the same placement.

use std::time::Duration;

use chickadee_base::types::units::format_span;
use chickadee_system::runtime::clock::within;
use indicatif::ProgressBar;
use serde_json::Value;

use crate::cli::admin_client::AdminClient;
use crate::cli::answer::Field;
use crate::cli::args::{Goal, Watch};
use crate::cli::failure::Failure;
use crate::cli::inspect;
use crate::cli::output::Output;
use crate::cli::progress::{describe_activities, unless_stalled};

/// How long a wait without `--timeout` lasts while the cluster makes no progress.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// How often the node is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How far the health verdict may lag behind the cluster's state. It is made from reports that are
/// up to two seconds old.
const VERDICT_LAG: Duration = Duration::from_secs(3);

/// Waits for `goal`, then shows the status. If the node does not answer yet, it is polled again.
/// The wait ends after `timeout`, or without one when the cluster makes no progress.
pub(super) async fn wait(
    admin_client: &AdminClient,
    goal: Goal,
    timeout: Option<Duration>,
    output: Output,
) -> Result<(), Failure> {
    let progress = ProgressBar::new_spinner();
    let mut missing = "no answer yet".to_owned();
    let polling = async {
        while let Err(why) = check(admin_client, goal).await {
            progress.set_message(why.clone());
            progress.tick();
            missing = why;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let reached = match timeout {
        Some(total) => within(total, polling).await,
        None => unless_stalled(admin_client, IDLE_TIMEOUT, polling).await,
    };
    let since = if timeout.is_some() { "" } else { " of the last progress" };
    let timeout = timeout.unwrap_or(IDLE_TIMEOUT);
    progress.finish_and_clear();
    if reached.is_none() {
        let span = format_span(timeout);
        return Err(Failure::TimedOut(format!("not reached within {span}{since}: {missing}")));
    }
    if goal != Goal::Ready {
        let _then_it_is_current =
            within(VERDICT_LAG.min(timeout), good_verdict(admin_client)).await;
    }
    inspect::status(admin_client, Watch { watch: false }, output).await
}

/// Waits until the node's health verdict is `well`, or the node does not answer.
async fn good_verdict(admin_client: &AdminClient) {
    while let Ok(status) = admin_client.get::<Value>("/v1/status").await {
        if Field(&status).at("verdict").at("level").text() == Some("well") {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks whether the goal is reached. The error describes the unmet condition.
async fn check(admin_client: &AdminClient, goal: Goal) -> Result<(), String> {
    let own = ready_status(admin_client).await?;
    if goal == Goal::Ready {
        return Ok(());
    }
    if goal == Goal::Secret {
        check_secret(Field(&own).at("secret"))?;
    }
    // Let the node query the others: their advertised addresses may be unreachable from here.
    let all: Value = admin_client.get("/v1/converged").await.map_err(|it| reason(&it))?;
    let all = Field(&all);
    let reached = all.at(if goal == Goal::Replicated { "replicated" } else { "converged" });
    let missing: Vec<String> = all.at("missing").items().map(|why| why.to_string()).collect();
    if reached.is_true() { Ok(()) } else { Err(missing.join("; ")) }
}

fn check_secret(secret: Field<'_>) -> Result<(), String> {
    let late = secret.at("waiting_for").items().chain(secret.at("needs_restart").items());
    let mut late: Vec<String> = late.map(|it| it.to_string()).collect();
    late.sort_unstable();
    late.dedup();
    if secret.0.is_null() {
        Err("the node has no secret".to_owned())
    } else if late.is_empty() {
        Ok(())
    } else {
        Err(format!("not running with the secret file of this step: {}", late.join(", ")))
    }
}

/// Returns the status of a ready node. If the node is not ready, the error names the reasons, or
/// else the node's phase.
async fn ready_status(admin_client: &AdminClient) -> Result<Value, String> {
    let json: Value = admin_client.get("/v1/status").await.map_err(|it| reason(&it))?;
    let status = Field(&json);
    if status.at("ready").is_true() {
        return Ok(json);
    }
    let name = status.at("node").at("name");
    Err(match admin_client.reasons().await {
        Ok(mut reasons) if !reasons.is_empty() => {
            reasons.extend(describe_activities(status));
            format!("{name} is not ready: {}", reasons.join("; "))
        }
        Ok(_) | Err(_) => format!("{name} is not ready ({})", status.at("phase")),
    })
}

fn reason(failure: &Failure) -> String {
    failure.message().unwrap_or("failed").to_owned()
}
