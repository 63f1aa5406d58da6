//! A web service that embeds a node, and caches a slow query in the cluster of its instances.
//!
//! ```sh
//! cargo run --example web           # prints the command for a second instance
//! curl 127.0.0.1:8000/reports/7     # takes a second, once for all instances
//! curl -X DELETE 127.0.0.1:8000/reports/7
//! ```

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program for the terminal")]

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{self, ExitCode};
use std::time::{Duration, SystemTimeError, UNIX_EPOCH};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use chickadee::{Config, Node, TypedCache};
use clap::Parser;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

const REPORT_TTL: Duration = Duration::from_hours(1);
/// The age from which a report is still served at once, but computed again in the background.
const REFRESH_AGE: Duration = Duration::from_mins(5);
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A web service that embeds a cache node.
#[derive(Parser)]
struct Options {
    /// The address for HTTP.
    #[arg(long, default_value = "127.0.0.1:8000")]
    listen: SocketAddr,
    /// The peer address of a running instance.
    #[arg(long)]
    join: Option<SocketAddr>,
}

#[derive(Serialize, Deserialize)]
struct Report {
    id: u32,
    /// Milliseconds since the Unix epoch.
    computed_at: u128,
    process: u32,
}

/// With `Option`, "not found" is cached too.
type Reports = TypedCache<Option<Report>>;
type Failure = (StatusCode, String);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    if let Err(error) = serve(Options::parse()).await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn serve(Options { listen, join }: Options) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind(listen).await;
    let listener = listener.map_err(|error| format!("--listen {listen}: {error}"))?;

    // Variables such as `CHICKADEE_PEER_LISTEN` change the settings.
    let mut config = Config::for_service("web")?;
    // Only for `redis-cli`: the service itself needs no Redis port.
    config.client.listen.push((Ipv4Addr::LOCALHOST, 0).into());
    config.cluster.join.extend(join.map(|seed| seed.to_string()));
    let node = Node::start(config).await?;
    let ready = tokio::time::timeout(JOIN_TIMEOUT, node.ready()).await;
    ready.map_err(|_| node.reasons().join("; "))??;

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move {
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let peer = node.addresses().peer;
    println!("request:  curl http://{}/reports/7", listener.local_addr()?);
    println!("inspect:  redis-cli -p {} get report:7", node.addresses().client.port());
    println!("scale up: cargo run --example web -- --listen 127.0.0.1:0 --join {peer}");
    let reports: Reports = node.cache().typed("report:", REPORT_TTL).refresh_after(REFRESH_AGE);
    let routes = Router::new().route("/reports/{id}", get(report).delete(invalidate));
    axum::serve(listener, routes.with_state(reports)).with_graceful_shutdown(stop).await?;

    println!("handing the keys to the other instances");
    node.shutdown().await;
    Ok(())
}

async fn report(reports: State<Reports>, Path(id): Path<u32>) -> Result<Json<Report>, Failure> {
    let report = reports.get_or_load(id, move || query(id)).await.map_err(unavailable)?;
    report.map(Json).ok_or_else(|| (StatusCode::NOT_FOUND, format!("there is no report {id}\n")))
}

async fn invalidate(reports: State<Reports>, Path(id): Path<u32>) -> Result<(), Failure> {
    reports.delete(id).await.map(drop).map_err(unavailable)
}

/// Stands in for a slow database with a thousand reports.
async fn query(id: u32) -> Result<Option<Report>, SystemTimeError> {
    println!("computing report {id}");
    let report =
        Report { id, computed_at: UNIX_EPOCH.elapsed()?.as_millis(), process: process::id() };
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok((1..=1000).contains(&id).then_some(report))
}

fn unavailable(error: impl Error) -> Failure {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}
