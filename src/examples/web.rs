//! A web service that embeds a node, and caches a slow query in the cluster of its instances.
//!
//! ```sh
//! cargo run --example web           # prints the command for a second instance
//! curl 127.0.0.1:8000/reports/7     # takes a second, once for all instances
//! curl -X DELETE 127.0.0.1:8000/reports/7
//! ```

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program for the terminal")]

use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use chickadee::{Cache, Config, LoadError, Node};
use clap::Parser;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

const REPORT_TTL: Duration = Duration::from_mins(1);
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

    let folder = tempfile::tempdir()?;
    let name = format!("web-{}", std::process::id());
    let mut config = Config::on_loopback(name.parse()?, folder.path());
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
    let routes = Router::new().route("/reports/{id}", get(report).delete(invalidate));
    axum::serve(listener, routes.with_state(node.cache())).with_graceful_shutdown(stop).await?;

    println!("handing the keys to the other instances; up to 30 s if one has just crashed");
    node.leave().await;
    Ok(())
}

async fn report(State(cache): State<Cache>, Path(id): Path<u32>) -> Result<Bytes, Failure> {
    if !(1..=1000).contains(&id) {
        return Err((StatusCode::NOT_FOUND, format!("there is no report {id}\n")));
    }
    let report = cache.get_or_load(format!("report:{id}"), REPORT_TTL, || query(id)).await;
    report.map_err(|error| match error {
        LoadError::Loader(failure) => failure,
        LoadError::Cache(error) => unavailable(&error),
    })
}

async fn invalidate(State(cache): State<Cache>, Path(id): Path<u32>) -> Result<(), Failure> {
    cache.delete(format!("report:{id}")).await.map(drop).map_err(|error| unavailable(&error))
}

/// Stands in for a slow database.
async fn query(id: u32) -> Result<String, Failure> {
    println!("computing report {id}");
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(format!("report {id}, computed by process {}\n", std::process::id()))
}

fn unavailable(error: &chickadee::Error) -> Failure {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}
