//! `chickadee dev`: a throwaway cluster on loopback, one process per node.
//!
//! The first node forms the cluster, and the others join it. The nodes never outlive this process:
//! it kills them before it exits. If it dies instead, their stdin pipes close, which makes them
//! exit. Their folder is removed too.
//!
//! SIGUSR1 starts the nodes that have ended again. Unlike a key, a signal also reaches a `dev` in
//! the background.

use std::future::poll_fn;
use std::io;
use std::process::ExitStatus;
use std::task::Poll;
use std::time::Duration;

use chickadee_node::admin::status::Status;
use chickadee_system::runtime::clock::within;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::cli::args::DevArgs;
use crate::cli::dev_nodes::{DevNode, Folder, Plan};
use crate::cli::failure::{Failure, USAGE};
use crate::cli::output::{self, Format, Output, Page};
use crate::cli::progress::unless_stalled;
use crate::cli::serve::one_signal;

/// How long the starting cluster may make no progress.
const READY_TIMEOUT: Duration = Duration::from_mins(1);

/// How often the nodes are polled during startup.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the cluster until a signal arrives or its last node exits.
pub(super) async fn dev(args: DevArgs, output: Output) -> Result<(), Failure> {
    let folder = Folder::new()?;
    let DevArgs { nodes: count, base_port, ref set, logs } = args;
    let plan = Plan { folder: &folder, nodes: count, base_port, set, logs };
    let mut nodes = Vec::new();
    let done = tokio::select! {
        biased;
        signal = one_signal() => signal.map(|_| ()),
        done = run(&plan, &mut nodes, output) => done,
    };
    for node in nodes {
        node.kill().await;
    }
    done
}

async fn run(plan: &Plan<'_>, nodes: &mut Vec<DevNode>, output: Output) -> Result<(), Failure> {
    let restarts = signal(SignalKind::user_defined1())
        .map_err(|error| Failure::Failed(format!("cannot receive signals: {error}")))?;
    let founder = plan.start(0, None)?;
    let admin_client = founder.admin_client.clone();
    nodes.push(founder);
    let ready = unless_stalled(&admin_client, READY_TIMEOUT, async {
        let first = until(nodes, 0, |_| true).await?;
        let seed = first.addresses.peer.to_string();
        for index in 1..plan.nodes {
            nodes.push(plan.start(index, Some(&seed))?);
        }
        let mut ready = Vec::new();
        for index in 0..nodes.len() {
            ready.push(until(nodes, index, |status| status.ready).await?);
        }
        Ok::<_, Failure>(ready)
    })
    .await;
    let late = || Failure::TimedOut(format!("the start made no progress for {READY_TIMEOUT:?}"));
    let ready = ready.ok_or_else(late)??;
    print_addresses(nodes, &ready, output)?;
    output::note(&things_to_try(nodes, &ready));
    supervise(plan, nodes, &ready, restarts).await
}

/// Reports the nodes that end, and starts them again on request, until none runs. `ready` has the
/// status of each node after its first start.
async fn supervise(
    plan: &Plan<'_>,
    nodes: &mut Vec<DevNode>,
    ready: &[Status],
    mut restarts: Signal,
) -> Result<(), Failure> {
    let all: Vec<_> = nodes.iter().map(|node| node.name.clone()).zip(ready).collect();
    let seeds: Vec<_> = ready.iter().map(|status| status.addresses.peer.to_string()).collect();
    while !nodes.is_empty() {
        tokio::select! {
            biased;
            (index, status) = any_ended(nodes) => {
                let mut node = nodes.swap_remove(index);
                if status.as_ref().is_ok_and(|it| it.code().is_some_and(|code| code != 0)) {
                    node.print_last_lines().await;
                }
                let how = ending(&status);
                output::note(&format!("dev: {} was ended from outside ({how})", node.name));
                if !nodes.is_empty() {
                    output::note(&format!("dev: `{}` starts it again", restart_command()));
                }
            }
            _ = restarts.recv() => {
                if nodes.len() == all.len() {
                    output::note("dev: all nodes are running");
                }
                for (name, status) in &all {
                    if nodes.iter().all(|node| node.name != *name) {
                        let node = plan.restart(name, &status.addresses, &seeds.join(","))?;
                        let pid = node.pid().unwrap_or_default();
                        output::note(&format!("dev: {name} starts again, as process {pid}"));
                        nodes.push(node);
                    }
                }
            }
        }
    }
    Err(Failure::Failed("every node was ended".to_owned()))
}

/// Polls node `index` until its status satisfies `wanted`. Fails if any node exits meanwhile.
async fn until(
    nodes: &mut [DevNode],
    index: usize,
    wanted: impl Fn(&Status) -> bool,
) -> Result<Status, Failure> {
    loop {
        let response = match nodes.get(index) {
            Some(node) => node.admin_client.get::<Status>("/v1/status").await,
            None => return Err(Failure::Failed("BUG: no such node".to_owned())),
        };
        if let Ok(status) = response
            && wanted(&status)
        {
            return Ok(status);
        }
        if let Some((index, status)) = within(POLL_INTERVAL, any_ended(nodes)).await {
            let Some(node) = nodes.get_mut(index) else { continue };
            node.print_last_lines().await;
            let name = &node.name;
            let how = ending(&status);
            let text = format!("{name} did not start ({how}); its log says why");
            let is_usage = status.is_ok_and(|status| status.code() == Some(USAGE.into()));
            return Err(if is_usage { Failure::Usage(text) } else { Failure::Failed(text) });
        }
    }
}

/// Waits for a node's process to exit. Returns its index and exit status.
async fn any_ended(nodes: &mut [DevNode]) -> (usize, io::Result<ExitStatus>) {
    let mut endings: Vec<_> = nodes.iter_mut().map(|node| Box::pin(node.ended())).collect();
    poll_fn(|context| {
        for (index, ending) in endings.iter_mut().enumerate() {
            if let Poll::Ready(status) = ending.as_mut().poll(context) {
                return Poll::Ready((index, status));
            }
        }
        Poll::Pending
    })
    .await
}

/// Returns the message that suggests commands to try.
fn things_to_try(nodes: &[DevNode], ready: &[Status]) -> String {
    let program = std::env::args().next().unwrap_or_else(|| "chickadee".to_owned());
    let client = ready.first().map_or(0, |status| status.addresses.client.port());
    let admin = ready.first().and_then(|status| status.addresses.admin);
    let admin = admin.map(|address| address.to_string()).unwrap_or_default();
    let mut lines = vec![
        (format!("redis-cli -p {client} set user:7 Ada"), "any client, at any node"),
        (format!("{program} top --addr {admin}"), "live, like the status page"),
    ];
    // The first node must survive: it serves the status page and the commands above.
    if let [_, .., last] = nodes
        && let Some(pid) = last.pid()
    {
        lines.push((format!("kill -9 {pid}"), "a node dies, the rest go on"));
        lines.push((restart_command(), "it starts again"));
    }
    let width = lines.iter().map(|(line, _)| line.len()).max().unwrap_or(0);
    let lines: Vec<String> = lines
        .iter()
        .map(|(line, description)| format!("  {line:<width$}  {description}\n"))
        .collect();
    format!("\nTry:\n{}\nCtrl-C ends it and leaves nothing behind.", lines.concat())
}

fn restart_command() -> String {
    format!("kill -USR1 {}", std::process::id())
}

fn ending(status: &io::Result<ExitStatus>) -> String {
    status.as_ref().map_or_else(ToString::to_string, ToString::to_string)
}

fn print_addresses(nodes: &[DevNode], ready: &[Status], output: Output) -> Result<(), Failure> {
    let page = ready.first().and_then(|status| status.addresses.admin);
    let page = page.map(|address| format!("http://{address}/")).unwrap_or_default();
    let both = || nodes.iter().zip(ready);
    let json = serde_json::json!({
        "nodes": both()
            .map(|(node, status)| {
                serde_json::json!({
                    "name": node.name,
                    "pid": node.pid(),
                    "socket": node.admin_client.to_string(),
                    "addresses": status.addresses,
                })
            })
            .collect::<Vec<_>>(),
        "status_page": page,
    });
    let row = |(node, status): (&DevNode, &Status)| {
        let addresses = &status.addresses;
        vec![
            node.name.clone(),
            node.pid().map(|pid| pid.to_string()).unwrap_or_default(),
            addresses.client.to_string(),
            addresses.cluster.to_string(),
            addresses.peer.to_string(),
            addresses.admin.map(|address| address.to_string()).unwrap_or_default(),
        ]
    };
    let mut rows: Vec<_> = both().map(row).collect();
    let head = &["NODE", "PID", "CLIENTS", "CLUSTER CLIENTS", "PEERS", "ADMIN"];
    if output.format == Format::Table {
        // As a row, the URL would widen the table beyond 80 columns.
        let table = output.table(&Page { json, head, rows });
        return output::write(format!("{table}\nstatus page  {page}\n").as_bytes());
    }
    rows.push(vec!["status page".to_owned(), String::new(), page]);
    output.page(&Page { json, head, rows })
}
