//! `chickadee import`: copies a running Redis, its files, or the snapshots of nodes into the
//! cluster, as an ordinary client.
//!
//! ```text
//! file ──────────────► snapshot ─┐
//! PSYNC ──► link ─┬──► snapshot ─┼─► convert ─► batch ─► target ─► the primary of each key
//! SCAN, DUMP ─► scan ────────────┘      ▲                  ▲
//!                 └──► follow ─► stale keys, by DUMP       │
//!                        └─────► commands, in order ───────┘
//! ```
//!
//! `snapshot` is the module that reads RDB data, not a node's snapshot. A *stale* key here is one
//! whose commands cannot be replayed in the cluster, so its whole value is fetched from the source.
//! Whatever does not arrive in the cluster is named and counted in the `report`.
//!
//! | files | purpose |
//! |---|---|
//! | `job`, `report` | the shared state, the counts and the progress |
//! | `snapshot`, `convert`, `batch` | from RDB data to writes |
//! | `files`, `input`, `manifest` | opening files, and recognizing their form |
//! | `append_only`, `dataset` | replaying an append-only file in memory |
//! | `node_snapshot` | adding the keys of a node's snapshot that the cluster lacks |
//! | `provisional` | applying the provisional writes of an earlier release |
//! | `target`, `nodes`, `stops`, `evictions` | writing to the cluster, and noticing losses there |
//! | `live`, `link`, `source`, `fetch`, `scan`, `coverage` | reading a running server |
//! | `masters`, `position`, `lineage`, `journal` | its cluster, replicas and failovers |
//! | `follow`, `translate`, `replay`, `databases` | applying that server's later writes |
//! | `stale`, `fields`, `lifetimes` | the keys and fields for which that is not enough |
//! | `url`, `replies` | parsing the address of a source, and replies such as `INFO` and `HELLO` |
//!
//! # Memory
//!
//! The import needs memory for its largest string and for the pending entries of one consumer
//! group, and a checksum for each key that is not copied. A value that it reads by `DUMP` is held
//! whole, with others up to 64 MiB by the source's `MEMORY USAGE`, or 16 at a time if that is
//! refused. A value of a node's snapshot is held whole too, with its commands.

mod append_only;
mod batch;
mod convert;
mod coverage;
mod databases;
mod dataset;
mod evictions;
mod fetch;
mod fields;
mod files;
mod follow;
mod input;
mod job;
mod journal;
mod lifetimes;
mod lineage;
mod link;
mod live;
mod manifest;
mod masters;
mod node_snapshot;
mod nodes;
mod position;
mod provisional;
mod replay;
mod replies;
mod report;
mod scan;
mod snapshot;
mod source;
mod stale;
mod stops;
mod target;
mod translate;
mod url;

use chickadee_system::config::load::SOURCE_PASSWORD_VARIABLE;
use chickadee_system::runtime::clock::{Clock, SystemClock};
use chickadee_system::runtime::tasks::Latch;
use chickadee_system::tls::outgoing;
use chickadee_system::tls::pem::PemFile;

use crate::cli::admin_client::AdminClient;
use crate::cli::args::ImportArgs;
use crate::cli::connection::Endpoint;
use crate::cli::failure::Failure;
use crate::cli::import::files::{Files, ONLY_SNAPSHOTS};
use crate::cli::import::job::Job;
use crate::cli::import::nodes::Nodes;
use crate::cli::import::report::{Count, Report};
use crate::cli::import::url::SourceUrl;
use crate::cli::output::Output;
use crate::cli::serve::Signals;

/// What is imported.
enum Origin {
    Files(Files),
    Server(Endpoint),
}

/// Runs `import`. The summary is printed even if the import fails midway, provided that it has
/// copied, or failed to copy, any key.
pub(super) async fn import(
    admin_client: &AdminClient,
    args: &ImportArgs,
    output: Output,
) -> Result<(), Failure> {
    let mut origin = origin(args)?;
    let clock = SystemClock::new();
    let report = Report::new();
    let nodes = Nodes::discover(admin_client).await?;
    let stop = Latch::new();
    let mut signals = Signals::new()?;
    let job = Job { nodes: &nodes, report: &report, clock: &clock, stop: &stop };
    let copy = async {
        let copied = match &mut origin {
            Origin::Files(files) => files.import(job).await,
            Origin::Server(endpoint) => {
                nodes.announce_replacement(&report);
                live::import(job, endpoint, args.follow).await
            }
        };
        if args.dry_run {
            return copied;
        }
        let kept = nodes.audit(admin_client, &report).await;
        copied.and(kept)
    };
    let copied = tokio::select! {
        biased;
        number = signals.twice(&stop) => Err(Failure::Signal(number)),
        never = nodes.watch(admin_client) => match never {},
        copied = Box::pin(copy) => copied,
    };
    let failed = report.failed();
    let evicted = report.get(Count::Evicted);
    let printed = if copied.is_ok() || report.keys() + failed > 0 {
        output.page(&report.page(clock.now().since_origin()))
    } else {
        Ok(())
    };
    copied?;
    if failed + evicted > 0 {
        let counts = format!("{failed} not copied, {evicted} evicted");
        return Err(Failure::Failed(format!("the import is incomplete: {counts}")));
    }
    printed
}

fn origin(args: &ImportArgs) -> Result<Origin, Failure> {
    let source = &args.sources[0];
    let text = source.to_string_lossy();
    let is_address = SourceUrl::is_address(&text) && !source.exists();
    let url = is_address.then(|| SourceUrl::parse(&text));
    let url = url.transpose().map_err(Failure::Usage)?;
    let has_tls_files = args.tls_ca_file.is_some() || args.tls_cert_file.is_some();
    if has_tls_files && !url.as_ref().is_some_and(|url| url.is_tls) {
        return Err(Failure::Usage("the TLS flags need a rediss:// URL".to_owned()));
    }
    let Some(url) = url else {
        if args.follow {
            return Err(Failure::Usage("--follow needs a redis:// URL, not a file".to_owned()));
        }
        return Files::open(&args.sources, args.dry_run).map(Origin::Files);
    };
    if args.dry_run || args.sources.len() > 1 {
        return Err(Failure::Usage(ONLY_SNAPSHOTS.to_owned()));
    }
    let password = std::env::var_os(SOURCE_PASSWORD_VARIABLE).filter(|it| !it.is_empty());
    if url.user.is_some() && password.is_none() {
        return Err(Failure::Usage(format!(
            "a user needs a password in {SOURCE_PASSWORD_VARIABLE}"
        )));
    }
    let files = outgoing::Files {
        authority: args
            .tls_ca_file
            .as_deref()
            .map(|path| PemFile { setting: "--tls-ca-file", path }),
        certificate: (args.tls_cert_file.as_deref())
            .map(|path| PemFile { setting: "--tls-cert-file", path }),
        key: args.tls_key_file.as_deref().map(|path| PemFile { setting: "--tls-key-file", path }),
    };
    let tls = url.is_tls.then(|| outgoing::config(files)).transpose();
    Ok(Origin::Server(Endpoint {
        host: url.host.into_owned(),
        port: url.port,
        tls: tls.map_err(|error| Failure::Usage(error.to_string()))?,
        user: url.user.map(|user| user.into_owned().into()),
        password,
    }))
}
