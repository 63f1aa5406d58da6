//! The subcommands (*verbs*) that inspect a node and its cluster. A *page* here is the output of a
//! verb, both as JSON and as the rows of a table.

use std::time::Duration;

use chickadee_base::types::units::format_span;
use chickadee_base::types::{Instant, MemberState, Phase};
use chickadee_node::admin::stats::Stats;
use chickadee_overview::Level;
use chickadee_system::runtime::clock::{Clock, SystemClock};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cli::admin_client::{AdminClient, query_escaped};
use crate::cli::answer::{ABSENT, Field};
use crate::cli::args::{InspectVerb, RingVerb, Watch};
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output, Page, counted, in_utc, printable, span};
use crate::cli::progress::describe_activities;
use crate::cli::report::{slots_rows, stats_rows};

/// How often `--watch` refreshes.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How long a member is still shown after it has left.
const DEPARTED_SHOWN: Duration = Duration::from_mins(10);

/// Runs `status`. Without `--watch`, the program exits with 1 if the node is not ready.
pub(super) async fn status(
    admin_client: &AdminClient,
    watch: Watch,
    output: Output,
) -> Result<(), Failure> {
    loop {
        let status: Value = admin_client.get("/v1/status").await?;
        let ready = Field(&status).at("ready").is_true();
        let why = if ready { Vec::new() } else { admin_client.reasons().await? };
        let lead = verdict(Field(&status).at("verdict"), output);
        let page = status_page(status, &why, output.format);
        if !watch.watch {
            output.page_under(&lead, &page)?;
            return if ready { Ok(()) } else { Err(Failure::Unhealthy) };
        }
        output.redraw(&lead, &page)?;
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Formats the verdict on the cluster's health as three lines.
fn verdict(verdict: Field<'_>, output: Output) -> String {
    let line = |name| printable(in_utc(verdict.at(name).text().unwrap_or_default()).as_bytes());
    if line("said").is_empty() {
        return String::new();
    }
    let level = Level::deserialize(verdict.at("level").0).unwrap_or(Level::Soft);
    let [said, cost, advice] = ["said", "cost", "advice"].map(|name| output.wrapped(line(name)));
    format!("{}\n{cost}\n{advice}\n\n", output.painted(level, &said))
}

/// Runs `members`, `ring`, `slots`, `peers`, `stats` or `explain`.
pub(super) async fn run(
    admin_client: &AdminClient,
    verb: &InspectVerb,
    output: Output,
) -> Result<(), Failure> {
    let watch = match verb {
        InspectVerb::Members { watch }
        | InspectVerb::Ring { watch, verb: _ }
        | InspectVerb::Slots { watch, all: _ }
        | InspectVerb::Peers { watch }
        | InspectVerb::Stats { watch, all: _ } => *watch,
        InspectVerb::Explain { key: _, db: _ } => Watch { watch: false },
    };
    let mut last = None;
    if !watch.watch {
        return output.page(&page(admin_client, verb, output, &mut last).await?);
    }
    loop {
        output.redraw("", &page(admin_client, verb, output, &mut last).await?)?;
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Runs `cluster show`.
pub(super) async fn cluster(admin_client: &AdminClient, output: Output) -> Result<(), Failure> {
    output.page(&facts_page(admin_client.get("/v1/cluster").await?))
}

/// Returns the page of the cluster-wide settings. Durations are formatted as in the settings.
pub(super) fn facts_page(json: Value) -> Page {
    let facts = Field(&json);
    let span = |name| facts.at(name).duration().map_or_else(|| ABSENT.to_owned(), format_span);
    let rows = [
        ("name", facts.cell("name")),
        ("replicas", facts.cell("replicas")),
        ("virtual_nodes", facts.cell("virtual_nodes")),
        ("ring_grace", span("ring_grace_seconds")),
        ("tombstone_grace", span("tombstone_grace_seconds")),
        ("level", facts.cell("level")),
    ];
    let rows = rows.map(|(name, value)| vec![name.to_owned(), value]).to_vec();
    Page { json, head: &[], rows }
}

/// Returns the page of a verb. `last` holds the previous sample of the counters, for rates.
async fn page(
    admin_client: &AdminClient,
    verb: &InspectVerb,
    output: Output,
    last: &mut Option<(Stats, Instant)>,
) -> Result<Page, Failure> {
    let summarize = output.format == Format::Table;
    Ok(match verb {
        InspectVerb::Members { .. } => {
            members_page(admin_client.get("/v1/members").await?, output.format)
        }
        InspectVerb::Ring { verb: None, .. } => ring_page(admin_client.get("/v1/ring").await?),
        InspectVerb::Ring { verb: Some(RingVerb::Locate { key }), .. } => {
            let path = format!("/v1/ring/locate?key={}", query_escaped(key));
            located_page(admin_client.get(&path).await?)
        }
        InspectVerb::Slots { all, .. } => {
            let json = admin_client.get("/v1/slots").await?;
            if *all || !summarize {
                slots_page(json)
            } else {
                let rows = slots_rows(Field(&json).at("slots"));
                Page { json, head: &["ROLE", "IN SYNC", "SLOTS", "KEYS"], rows }
            }
        }
        InspectVerb::Peers { .. } => peers_page(admin_client.get("/v1/peers").await?),
        InspectVerb::Stats { all, .. } if *all || !summarize => {
            stats_page(&stats(admin_client).await?)
        }
        InspectVerb::Stats { .. } => stats_report(admin_client, last).await?,
        InspectVerb::Explain { key, db } => {
            let path = format!("/v1/explain?db={}&key={}", db.get(), query_escaped(key));
            explained_page(admin_client.get(&path).await?)
        }
    })
}

fn json(of: &impl Serialize) -> Value {
    serde_json::to_value(of).expect("plain structs can be written as JSON")
}

/// Returns the fields of a row with these names, as cells.
fn cells(row: Field<'_>, names: &[&str]) -> Vec<String> {
    names.iter().map(|name| row.cell(name)).collect()
}

/// Describes the cluster level of a status, and a pending upgrade.
pub(super) fn level(level: Field<'_>) -> String {
    let current = level.cell("current");
    if !level.at("pending").is_true() {
        return current;
    }
    let pending = format!("{current}, upgrade to {} pending", level.at("supported"));
    let waiting_for: Vec<String> =
        level.at("waiting_for").items().map(|it| it.to_string()).collect();
    if !waiting_for.is_empty() {
        return format!("{pending}: waits for {}", waiting_for.join(", "));
    }
    match level.at("raise_at").text() {
        Some(_) => {
            format!("{pending}: at {}, or by `chickadee cluster upgrade`", level.at("raise_at"))
        }
        None => pending,
    }
}

/// Lists the voters of a status, the senior one first.
pub(super) fn voters(quorum: Field<'_>) -> String {
    let describe = |voter: Field<'_>| {
        let marks = [
            (voter.at("name").0 == quorum.at("senior").0, "senior"),
            (voter.at("only_votes").is_true(), "only votes"),
            (!voter.at("present").is_true(), "absent"),
            (voter.at("disk_failing").is_true(), "stores no vote"),
        ];
        let marks: Vec<_> = marks.into_iter().filter_map(|(is, mark)| is.then_some(mark)).collect();
        let name = voter.cell("name");
        if marks.is_empty() { name } else { format!("{name} ({})", marks.join(", ")) }
    };
    quorum.at("voters").items().map(describe).collect::<Vec<_>>().join(", ")
}

/// Returns the page of `status`; `why` has the reasons of a node that is not ready.
pub(super) fn status_page(json: Value, why: &[String], format: Format) -> Page {
    let status = Field(&json);
    let [node, members, ring, store, addresses] =
        ["node", "members", "ring", "store", "addresses"].map(|name| status.at(name));
    let state = match (status.at("fenced").text(), status.at("ready").is_true()) {
        (Some(_), _) => format!("fenced ({})", status.at("fenced")),
        (None, true) => "ready".to_owned(),
        (None, false) if why.is_empty() => "not ready".to_owned(),
        (None, false) => format!("not ready: {}", why.join("; ")),
    };
    let uptime = status.at("uptime_seconds").span();
    let counts = MemberState::ALL.map(|state| format!("{} {state}", members.at(state.as_str())));
    let slots = format!(
        "preferred primary of {}, replica of {}; primary of {} now, {} out of sync, {} short of copies",
        ring.at("slots_preferred"),
        ring.at("slots_replica"),
        ring.at("slots_primary"),
        ring.at("slots_out_of_sync"),
        ring.at("slots_under_replicated")
    );
    let used = store.at("used_bytes").size();
    let limit = store.at("limit_bytes").size();
    let nodes = ring.cell("nodes");
    let nodes = if format == Format::Table { counted(&nodes, "node") } else { nodes + " nodes" };
    let row = |name: &str, value: String| vec![name.to_owned(), value];
    let optional = |ports: [(&str, &str); 2]| {
        let cells = ports.into_iter().filter_map(|(name, label)| match format {
            Format::Table => addresses.at(name).text().map(|_| addresses.cell(name) + label),
            Format::Plain | Format::Json => Some(addresses.cell(name)),
        });
        cells.collect::<Vec<_>>().join(", ")
    };
    let mut rows = vec![
        row(
            "node",
            format!("{} ({}), version {}", node.at("name"), node.at("id"), node.at("version")),
        ),
        row("cluster", status.cell("cluster")),
        row("level", level(status.at("level"))),
        row("state", format!("{state}, {}, up {uptime}", status.at("phase"))),
        row("members", counts.join(", ")),
        row("voters", voters(status.at("quorum"))),
        row("placement", format!("{} of {nodes}", ring.at("placement_id"))),
        row("slots", slots),
        row("keys", keys(store, format)),
        row("memory", format!("{used} of {limit}")),
        row("clients", addresses.cell("client")),
        row("cluster clients", addresses.cell("cluster")),
        row("over TLS", optional([("client_tls", ""), ("cluster_tls", " for cluster clients")])),
        row("sentinel", optional([("sentinel", ""), ("sentinel_tls", " over TLS")])),
        row("gossip, peers", cells(addresses, &["gossip", "peer"]).join(", ")),
        row("admin", addresses.cell("admin")),
    ];
    rows.retain(|row| !row.iter().any(String::is_empty));
    rows.extend(describe_activities(status).map(|activity| row("progress", activity)));
    Page { json, head: &[], rows }
}

/// Describes the keys in a node's store. Scripts rely on the words of the plain format.
fn keys(store: Field<'_>, format: Format) -> String {
    let [keys, tombstones] = ["keys", "tombstones"].map(|name| store.cell(name));
    if format == Format::Table {
        format!("{keys} on this node, and {}", counted(&tombstones, "tombstone"))
    } else {
        format!("{keys} and {tombstones} tombstones")
    }
}

/// Returns the page of `members`.
pub(super) fn members_page(json: Value, format: Format) -> Page {
    let now = SystemClock::new().wall();
    let is_shown = |member: &Field<'_>| {
        let has_left = member.at("state").text() == Some(MemberState::Left.as_str());
        !has_left || member.at("since").age(now).is_none_or(|age| age < DEPARTED_SHOWN)
    };
    let row = |member: Field<'_>| {
        let own = if member.at("self").is_true() { " (this node)" } else { "" };
        let age = member.at("since").age(now);
        // The last phase of a member that is gone matters only if it has stopped for a restart.
        let is_gone = [MemberState::Dead, MemberState::Left]
            .iter()
            .any(|it| member.0["state"] == it.as_str());
        let hides_phase =
            format == Format::Table && is_gone && member.0["phase"] != Phase::Paused.as_str();
        vec![
            format!("{}{own}", member.at("name")),
            member.cell("gossip"),
            member.cell("state"),
            if hides_phase { ABSENT.to_owned() } else { member.cell("phase") },
            age.map_or_else(|| ABSENT.to_owned(), |age| span(age.as_secs_f64())),
            member.at("rtt_seconds").span(),
            member.cell("zone"),
            member.cell("client"),
            member.cell("version"),
        ]
    };
    let rows = Field(&json).items().filter(is_shown).map(row).collect();
    let head = &["NODE", "GOSSIP", "STATE", "PHASE", "SINCE", "RTT", "ZONE", "CLIENTS", "VERSION"];
    Page { json, head, rows }
}

fn ring_page(json: Value) -> Page {
    let row = |node| cells(node, &["name", "zone", "weight", "slots_preferred", "slots_replica"]);
    let mut rows: Vec<_> = Field(&json).at("nodes").items().map(row).collect();
    rows.sort();
    Page { json, head: &["NODE", "ZONE", "WEIGHT", "PREFERRED OF", "REPLICA OF"], rows }
}

fn located_page(json: Value) -> Page {
    let located = Field(&json);
    let row = |replica| {
        let rest = cells(replica, &["name", "role", "state", "preferred", "in_sync"]);
        [vec![located.cell("slot")], rest].concat()
    };
    let rows = located.at("replicas").items().map(row).collect();
    Page { json, head: &["SLOT", "NODE", "ROLE", "STATE", "PREFERRED", "IN SYNC"], rows }
}

fn slots_page(json: Value) -> Page {
    let row = |slot| cells(slot, &["slot", "role", "preferred", "in_sync", "keys", "digest"]);
    let rows = Field(&json).at("slots").items().map(row).collect();
    Page { json, head: &["SLOT", "ROLE", "PREFERRED", "IN SYNC", "KEYS", "DIGEST"], rows }
}

fn peers_page(json: Value) -> Page {
    let row = |peer: Field<'_>| {
        vec![
            peer.cell("name"),
            peer.cell("address"),
            peer.cell("state"),
            peer.cell("connected"),
            peer.at("rtt_seconds").span(),
            peer.at("queue_bytes").size(),
            peer.cell("last_error"),
        ]
    };
    let rows = Field(&json).items().map(row).collect();
    let head = &["PEER", "ADDRESS", "STATE", "CONNECTED", "RTT", "QUEUE", "LAST ERROR"];
    Page { json, head, rows }
}

async fn stats(admin_client: &AdminClient) -> Result<Stats, Failure> {
    admin_client.get("/v1/stats").await
}

/// Returns the summary of `stats`. Rates need two samples, so the first call takes a second longer.
async fn stats_report(
    admin_client: &AdminClient,
    last: &mut Option<(Stats, Instant)>,
) -> Result<Page, Failure> {
    let clock = SystemClock::new();
    let (before, since) = if let Some(known) = last.take() {
        known
    } else {
        let first = (stats(admin_client).await?, clock.now());
        tokio::time::sleep(WATCH_INTERVAL).await;
        first
    };
    let stats = stats(admin_client).await?;
    let now = clock.now();
    let rows = stats_rows(&before, &stats, now.saturating_since(since));
    let page = Page { json: json(&stats), head: &["", "TOTAL", "A SECOND"], rows };
    *last = Some((stats, now));
    Ok(page)
}

fn stats_page(stats: &Stats) -> Page {
    let rows = stats.0.iter().map(|(name, value)| vec![name.clone(), value.to_string()]).collect();
    Page { json: json(stats), head: &[], rows }
}

fn explained_page(json: Value) -> Page {
    let explained = Field(&json);
    let row = |copy: Field<'_>| {
        let present = if copy.at("error").text().is_some() { "error" } else { "present" };
        let rest = cells(copy, &["name", present, "version", "expires_at", "bytes"]);
        [vec![explained.cell("slot")], rest].concat()
    };
    let rows = explained.at("copies").items().map(row).collect();
    Page { json, head: &["SLOT", "NODE", "PRESENT", "VERSION", "EXPIRES", "BYTES"], rows }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn text(page: &Page) -> String {
        page.rows.iter().map(|row| row.join("|") + "\n").collect()
    }

    #[test]
    fn only_the_table_of_the_status_is_worded_for_people() {
        let status = json!({
            "store": { "keys": 0, "tombstones": 1 },
            "addresses": { "sentinel_tls": "a:1" },
        });
        let table = text(&status_page(status.clone(), &[], Format::Table));
        assert!(table.contains("keys|0 on this node, and 1 tombstone\n"), "{table}");
        assert!(table.contains("cluster clients|-\nsentinel|a:1 over TLS\n"), "{table}");
        let plain = text(&status_page(status, &[], Format::Plain));
        assert!(plain.contains("keys|0 and 1 tombstones\n"), "{plain}");
        assert!(plain.contains("over TLS|-, -\nsentinel|-, a:1\n"), "{plain}");
    }

    #[test]
    fn a_member_that_is_gone_has_no_phase_unless_it_has_paused() {
        for (state, phase, shown) in [
            ("suspect", "active", "active"),
            ("dead", "active", "-"),
            ("left", "leaving", "-"),
            ("dead", "paused", "paused"),
        ] {
            let page = |format| members_page(json!([{ "state": state, "phase": phase }]), format);
            assert_eq!(page(Format::Table).rows[0][3], shown);
            assert_eq!(page(Format::Plain).rows[0][3], phase);
        }
    }

    #[test]
    fn the_ring_is_sorted_by_name() {
        let page = ring_page(json!({ "nodes": [{ "name": "b" }, { "name": "a" }] }));
        assert_eq!(page.rows[0][0], "a");
    }
}
