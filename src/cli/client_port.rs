//! Finds the client port of the node whose admin API a verb uses, and the login for it.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use chickadee_base::config::keys;
use chickadee_base::config::load::{PASSWORD_VARIABLE, USER_VARIABLE};
use chickadee_base::config::settings::find;
use chickadee_base::resp::Reply;
use chickadee_base::runtime::clock::within;
use chickadee_base::runtime::input_file::InputFile;
use chickadee_base::types::text_file;
use serde::Deserialize;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::cli::admin_client::AdminClient;
use crate::cli::connection::{Connection, Endpoint, error_text};
use crate::cli::failure::Failure;
use crate::cli::resp_client::{connect_failure, refusal};

/// How long each candidate for the client port may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The largest password file.
const FILE_MAX: usize = 1 << 20;

/// The number of hex digits at the end of `run_id` that are those of the node id.
const SHARED_DIGITS: usize = 12;

/// Returns the client port of the node that has this status. If its advertised address is out of
/// reach, the port may be forwarded to the host at which the admin API was reached.
pub(super) async fn client_endpoint(
    admin_client: &AdminClient,
    status: &Value,
) -> Result<Endpoint, Failure> {
    let address = SocketAddr::deserialize(&status["addresses"]["client"]);
    let address = address.map_err(|error| admin_client.unreadable(&error))?;
    let advertised = Endpoint {
        host: address.ip().to_string(),
        port: address.port(),
        tls: None,
        user: std::env::var_os(USER_VARIABLE),
        password: password()?,
    };
    let forwarded =
        advertised.sibling(admin_client.host().trim_matches(['[', ']']), address.port());
    if address.ip().is_unspecified() || forwarded.host == advertised.host {
        return Ok(forwarded);
    }
    if matches!(within(PROBE_TIMEOUT, TcpStream::connect(address)).await, Some(Ok(_))) {
        return Ok(advertised);
    }
    let id = status["node"]["id"].as_str().unwrap_or_default();
    match within(PROBE_TIMEOUT, verify_node(&forwarded, id)).await {
        Some(Ok(())) => Ok(forwarded),
        Some(Err(Failure::Failed(why))) => Err(Failure::Failed(format!(
            "{advertised} cannot be reached, and at {forwarded}: {why}"
        ))),
        // The advertised address may be only slow.
        Some(Err(_)) | None => Ok(advertised),
    }
}

/// Fails unless the server is the node `id`. A developer's machine may run its own on that port.
async fn verify_node(endpoint: &Endpoint, id: &str) -> Result<(), Failure> {
    let asked = async { Connection::open(endpoint).await?.call(&[b"INFO", b"server"]).await };
    let reply = asked.await.map_err(|error| connect_failure(endpoint, &error))?;
    if let Reply::Bulk(info) = &reply
        && let Some(end) = id.len().checked_sub(SHARED_DIGITS).and_then(|at| id.get(at..))
        && String::from_utf8_lossy(info)
            .lines()
            .any(|it| it.starts_with("run_id:") && it.ends_with(end))
    {
        return Ok(());
    }
    Err(refusal(error_text(&reply).unwrap_or_else(|| "another server answers".to_owned())))
}

/// Returns the given password. In a node's container, the default is the first of its own file.
fn password() -> Result<Option<OsString>, Failure> {
    let given = std::env::var_os(PASSWORD_VARIABLE);
    if given.is_some() || std::env::var_os(USER_VARIABLE).is_some() {
        return Ok(given);
    }
    let path = find(keys::PASSWORD_FILE).and_then(|row| std::env::var_os(row.variable()));
    let Some(path) = path.filter(|path| !path.is_empty()) else { return Ok(None) };
    let fault = |why: String| {
        Failure::Usage(format!("cannot read the password file {}: {why}", path.display()))
    };
    let file = InputFile::read(Path::new(&path), FILE_MAX).map_err(|it| fault(it.to_string()))?;
    let text = file.text().map_err(|error| fault(format!("it {error}")))?;
    Ok(text_file::entries(&text).next().map(|(_, line)| line.into()))
}
