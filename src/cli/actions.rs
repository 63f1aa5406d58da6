//! Subcommands of the program that change a node or its cluster, through the admin socket.

use std::time::Duration;

use chickadee_base::types::units::{format_span, parse_span};
use chickadee_base::types::{ByteSize, ClusterId, Phase};
use chickadee_node::admin::status::{FormReport, LeaveForecast, Left, ReloadReport};
use chickadee_system::config::keys;
use serde_json::Value;

use crate::cli::admin_client::{AdminClient, query_escaped};
use crate::cli::answer::Field;
use crate::cli::failure::Failure;
use crate::cli::inspect::facts_page;
use crate::cli::output::{self, Output, Page};
use crate::cli::progress::unless_stalled;
use crate::cli::serve::one_signal;

/// The time that an action may take beyond the node's own timeout.
const SLACK: Duration = Duration::from_secs(10);

/// How long `form` may take: it waits for late nodes, and then for the disks of the voters.
const FORM_TIMEOUT: Duration = Duration::from_secs(30);

/// How long `leave` waits without progress, beyond `cluster.leave_timeout`. A node that does not
/// hang ends a stalled handover much earlier.
const HANG_TIMEOUT: Duration = Duration::from_mins(2);

/// How often the node is polled until it has started to leave.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const FORECAST_PATH: &str = "/v1/leave/forecast";

/// Describes what a leave would cost; `None` if the node's copies fit into the others.
fn describe_forecast(forecast: &LeaveForecast) -> Option<String> {
    let nodes = forecast.short_nodes.join(", ");
    let missing = ByteSize(forecast.missing_bytes);
    let effect = match forecast.evicted_keys {
        0 => "writes would be refused".to_owned(),
        keys => format!("up to {keys} keys would be evicted"),
    };
    let lack = format!("the copies of this node need {missing} more memory at {nodes}: {effect}");
    (!nodes.is_empty()).then_some(lack)
}

/// Describes the single failure that would stop the cluster after a leave, if there is one.
fn describe_risk(forecast: &LeaveForecast) -> Option<String> {
    let risk = forecast.quorum.as_ref()?.risk()?;
    Some(format!("after the leave: {} {}", risk.failure, risk.advice))
}

/// Runs `leave --dry-run`.
pub(super) async fn forecast_leave(
    admin_client: &AdminClient,
    output: Output,
) -> Result<(), Failure> {
    let forecast: LeaveForecast = admin_client.get(FORECAST_PATH).await?;
    let text = describe_forecast(&forecast)
        .unwrap_or_else(|| "the copies of this node fit into the other nodes".to_owned());
    let rows = [text].into_iter().chain(describe_risk(&forecast)).map(|line| vec![line]).collect();
    output.page(&Page { json: serde_json::json!(forecast), head: &[], rows })
}

/// Runs `leave`. Exits with 1 if the node stays in the cluster, or if it was forced to leave with
/// the only copy of some slots.
pub(super) async fn leave(
    admin_client: &AdminClient,
    timeout: Option<Duration>,
    force: bool,
    output: Output,
) -> Result<(), Failure> {
    let report_progress = async {
        wait_until_leaving(admin_client).await;
        output::note("leaving: slots are handed over");
        std::future::pending().await
    };
    let left = tokio::select! {
        biased;
        signal = one_signal() => {
            let number = signal?;
            output::note("A leave that has begun continues without this command.");
            if !force {
                let command = format!("chickadee leave --cancel --socket {admin_client}");
                output::note(&format!("To keep the node: {command}"));
            }
            return Err(Failure::Signal(number));
        }
        done = request_leave(admin_client, timeout, force) => done?,
        never = report_progress => never,
    };
    let json = serde_json::json!({ "slots_remaining": left.slots_remaining });
    let rows = vec![vec!["left".to_owned()]];
    output.page(&Page { json, head: &[], rows })?;
    match left.slots_remaining {
        0 => Ok(()),
        slots => Err(Failure::Failed(format!("{slots} slots had no other copy in sync"))),
    }
}

/// Asks the node to leave, and waits for its answer.
async fn request_leave(
    admin_client: &AdminClient,
    timeout: Option<Duration>,
    force: bool,
) -> Result<Left, Failure> {
    // Nodes keep running the previous release after their package is upgraded.
    if let Some(forecast) = admin_client.get_if_offered(FORECAST_PATH).await? {
        for warning in describe_forecast(&forecast).into_iter().chain(describe_risk(&forecast)) {
            output::note(&warning);
        }
    }
    let path = format!("/v1/leave?force={force}");
    if let Some(total) = timeout {
        let path = format!("{path}&timeout={}", format_span(total));
        return admin_client.post(&path, total + SLACK).await;
    }
    let settings: Value = admin_client.get("/v1/settings").await?;
    let configured = settings[keys::LEAVE_TIMEOUT].as_str().and_then(|it| parse_span(it).ok());
    let limit = configured.unwrap_or_default() + HANG_TIMEOUT;
    let answer = unless_stalled(admin_client, limit, admin_client.post(&path, Duration::MAX)).await;
    answer.ok_or_else(|| {
        let span = format_span(limit);
        Failure::TimedOut(format!("the node at {admin_client} has made no progress for {span}"))
    })?
}

/// Waits until the node reports that it is leaving. Never returns if it does not.
async fn wait_until_leaving(admin_client: &AdminClient) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = admin_client.get::<Value>("/v1/status").await;
        if status.is_ok_and(|status| status["phase"] == Phase::Leaving.as_str()) {
            return;
        }
    }
}

/// Runs `leave --cancel`. Exits with 1 if there is no leave, or if it is too late.
pub(super) async fn cancel_leave(
    admin_client: &AdminClient,
    output: Output,
) -> Result<(), Failure> {
    let _response: Value = admin_client.post("/v1/leave/cancel", SLACK).await?;
    let json = serde_json::json!({ "cancelled": true });
    output.page(&Page { json, head: &[], rows: vec![vec!["cancelled: the node stays".to_owned()]] })
}

/// Runs `form`.
pub(super) async fn form(admin_client: &AdminClient, output: Output) -> Result<(), Failure> {
    let result: FormReport = admin_client.post("/v1/form", FORM_TIMEOUT).await?;
    let mut json = serde_json::json!(result);
    json["formed"] = true.into();
    let mut rows = vec![vec!["formed".to_owned()]];
    rows.extend(result.given_up.iter().map(|name| vec![format!("gave up {name}")]));
    output.page(&Page { json, head: &[], rows })?;
    note_consequence(&result);
    Ok(())
}

/// Says what `form` or `forget` means for a node that had no quorum.
fn note_consequence(result: &FormReport) {
    if result.may_split {
        output::note(
            "This node goes on without a quorum of the former voters. If the absent nodes still \
             run, the cluster is split: keep clients away from them. When the sides meet, one sets \
             all its keys aside.",
        );
    } else if !result.still_absent.is_empty() {
        output::note(&format!(
            "This node still has no quorum. Start or reconnect {}. Only if that is impossible, run \
             `chickadee form`.",
            result.still_absent.join(", ")
        ));
    }
}

/// Runs `reload`. Exits with 1 if the node keeps its previous settings.
pub(super) async fn reload(admin_client: &AdminClient, output: Output) -> Result<(), Failure> {
    let report: ReloadReport = admin_client.post("/v1/reload", SLACK).await?;
    let mut rows = vec![vec!["reloaded".to_owned()]];
    rows.extend(report.changed.iter().map(|key| vec![format!("{key} has changed")]));
    rows.extend(report.needs_restart.iter().map(|key| vec![format!("{key} needs a restart")]));
    let overridden = |key| format!("{key} is overridden: `CONFIG SET PARAMETER default` ends that");
    rows.extend(report.overridden.iter().map(|key| vec![overridden(key)]));
    if report.needs_restart.iter().any(|key| key == keys::SECRET_FILE) {
        output::note(
            "Another secret can lock the node out: run `chickadee doctor` before a restart.",
        );
    }
    output.page(&Page { json: serde_json::json!(report), head: &[], rows })
}

/// Runs `forget`.
pub(super) async fn forget(
    admin_client: &AdminClient,
    member: &str,
    output: Output,
) -> Result<(), Failure> {
    let path = format!("/v1/forget?member={}", query_escaped(member));
    let result: FormReport = admin_client.post(&path, SLACK).await?;
    let mut json = serde_json::json!(result);
    json["forgotten"] = member.into();
    let mut rows = vec![vec![format!("forgot {member}")]];
    rows.extend(result.given_up.iter().skip(1).map(|name| vec![format!("gave up {name}")]));
    output.page(&Page { json, head: &[], rows })?;
    note_consequence(&result);
    Ok(())
}

/// Runs `cluster upgrade`, and prints the resulting level.
pub(super) async fn upgrade(admin_client: &AdminClient, output: Output) -> Result<(), Failure> {
    let status: Value = admin_client.get("/v1/status").await?;
    let before = Field(&status).at("level.current");
    let answer: Value = admin_client.post("/v1/cluster/upgrade", SLACK).await?;
    let after = Field(&answer).at("current");
    let message = if after.0 == before.0 {
        format!("the cluster is at level {after} already")
    } else {
        format!("raised the cluster from level {before} to {after}")
    };
    let json = serde_json::json!({ "level": after.0, "previous_level": before.0 });
    output.page(&Page { json, head: &[], rows: vec![vec![message]] })
}

/// Runs `cluster merge`.
pub(super) async fn merge(
    admin_client: &AdminClient,
    id: ClusterId,
    output: Output,
) -> Result<(), Failure> {
    let _response: Value = admin_client.post(&format!("/v1/cluster/merge?id={id}"), SLACK).await?;
    let json = serde_json::json!({ "merged": id.to_string() });
    output.page(&Page { json, head: &[], rows: vec![vec![format!("merged with cluster {id}")]] })
}

/// Runs `cluster set`, and prints the resulting cluster-wide settings.
pub(super) async fn set_fact(
    admin_client: &AdminClient,
    key: &str,
    value: &str,
    output: Output,
) -> Result<(), Failure> {
    let name = query_escaped(key);
    let value = query_escaped(value);
    let facts = admin_client.post(&format!("/v1/cluster?name={name}&value={value}"), SLACK).await?;
    output.page(&facts_page(facts))
}
