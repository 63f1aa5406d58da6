//! The checks and the sources of an embedded node's settings.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use chickadee::config::StopPolicy;
use chickadee::types::ByteSize;
use chickadee::{Config, Error, Node, Reply};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{TestResult, pair, ready, service};

/// An address for documentation. No host has it, so a missed refusal opens no port.
const PUBLIC: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, 1), 0));
const LOOPBACK: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));

type Edit = fn(&mut Config);

#[tokio::test]
async fn a_start_and_a_reload_refuse_what_is_unsafe_or_cannot_work() -> TestResult {
    let edits: [(&str, Edit); 12] = [
        ("peer.listen", |it| it.peer.listen = PUBLIC),
        ("gossip.listen", |it| it.gossip.listen = PUBLIC),
        ("client.listen", |it| it.client.listen = vec![LOOPBACK, PUBLIC]),
        ("client.cluster_listen", |it| it.client.cluster_listen = vec![PUBLIC]),
        ("client.tls_listen", |it| it.client.tls_listen = vec![LOOPBACK]),
        ("sentinel.listen", |it| it.sentinel.listen = vec![PUBLIC]),
        ("cluster.replicas", |it| it.cluster.replicas = 0),
        ("cluster.join", |it| it.cluster.join = vec![String::new()]),
        ("memory.limit", |it| it.memory.limit = ByteSize(0)),
        ("client.op_timeout", |it| it.client.op_timeout = Duration::ZERO),
        ("peer.call_timeout", |it| it.peer.call_timeout = Duration::ZERO),
        ("peer.max_mtu", |it| it.peer.max_mtu = 100),
    ];
    let running = Node::start(service()?).await?;
    for (key, edit) in edits {
        let mut config = service()?;
        edit(&mut config);
        for error in [running.reload(&config).err(), Node::start(config).await.err()] {
            let is_named = matches!(&error, Some(Error::Settings(text)) if text.starts_with(key));
            assert!(is_named, "{key}: {error:?}");
        }
    }
    Ok(())
}

#[test]
fn a_reload_keeps_the_password_of_a_port_that_stays_open() -> TestResult {
    let mut running = service()?;
    running.client.listen = vec![PUBLIC];
    running.client.password_file = Some("password".into());
    running.validate()?;
    let merged = running.with_reloadable(&service()?);
    assert!(merged.validate().is_err_and(|it| it.to_string().contains("needs a password")));
    Ok(())
}

#[tokio::test]
async fn other_unsupported_values_work_with_a_warning() -> TestResult {
    let mut config = service()?;
    assert_eq!(config.warnings().next(), None);
    config.cluster.virtual_nodes = 4;
    config.cluster.repair_interval = Duration::from_hours(1);
    config.client.op_timeout = Duration::MAX;
    config.memory.limit = ByteSize(2 << 20);
    config.client.max_value_size = ByteSize(256 << 20);
    let keys: Vec<_> = config.warnings().map(|(key, _)| key).collect();
    assert_eq!(
        keys.join(" "),
        "cluster.virtual_nodes cluster.repair_interval client.op_timeout memory.limit \
         client.buffers_limit"
    );
    let (_first, node) = pair(config.clone()).await?;
    node.reload(&config)?;
    for key in 0..20 {
        assert_eq!(node.cache().increment(key.to_string(), 1).await?, 1);
    }
    Ok(())
}

#[test]
fn each_instance_of_a_service_has_its_own_name_and_folder() -> TestResult {
    let name = "s".repeat(63);
    let one = Config::for_service(&name)?;
    let other = Config::for_service(&name)?;
    assert!(one.node.name != other.node.name && one.node.data_dir != other.node.data_dir);
    assert_eq!((one.cluster.name.as_str(), one.cluster.on_stop), (&*name, StopPolicy::Leave));
    assert!(!one.snapshot.enabled && one.client.listen.is_empty() && one.admin.listen.is_empty());
    assert!(one.clone().normalized().room_wait().is_zero(), "no absent instance is awaited");
    for wrong in ["", "my shop", "\"", "../shop"] {
        assert!(
            Config::for_service(wrong).is_err_and(|it| it.to_string().contains("cluster.name"))
        );
    }
    Ok(())
}

/// Runs itself in a child process, which has the variables.
#[test]
fn variables_override_the_defaults_of_a_service() -> TestResult {
    if env::var_os("CHICKADEE_PEER_LISTEN").is_some() {
        let config = Config::for_service("shop")?;
        assert_eq!((config.gossip.listen, config.memory.limit), (PUBLIC, ByteSize(1 << 30)));
        return Ok(());
    }
    let mut child = Command::new(env::current_exe()?);
    child.arg("variables_override_the_defaults_of_a_service");
    child.env("CHICKADEE_PEER_LISTEN", "192.0.2.1:7401").env("CHICKADEE_MEMORY_LIMIT", "1GiB");
    let refused = String::from_utf8(child.output()?.stdout)?;
    assert!(refused.contains("CHICKADEE_PEER_LISTEN") && refused.contains("secret"), "{refused}");
    let accepted = child.env("CHICKADEE_SECURITY_SECRET_FILE", "secret").output()?;
    assert!(accepted.status.success(), "{accepted:?}");
    Ok(())
}

#[tokio::test]
async fn a_service_keeps_a_folder_that_it_was_given() -> TestResult {
    let folder = tempfile::tempdir()?;
    let mut config = service()?;
    config.node.data_dir = folder.path().into();
    config.client.unix_socket = Some(folder.path().join("client.sock"));
    let node = ready(config).await?;
    UnixStream::connect(folder.path().join("client.sock"))?;
    UnixStream::connect(folder.path().join("admin.sock"))?;
    node.shutdown().await;
    assert!(folder.path().exists());
    Ok(())
}

#[test]
fn a_file_is_read_and_its_errors_are_located() -> TestResult {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("cache.toml");
    let fails_with = |text| Config::from_file(&path).is_err_and(|it| it.to_string().contains(text));
    assert!(fails_with("cannot read the settings file"));
    fs::write(&path, "[cluster]\nreplica = 3")?;
    assert!(fails_with("cache.toml:2:1"));
    fs::write(&path, "cluster.replicas = 3\nclient.listen = []")?;
    assert_eq!(Config::from_file(&path)?.cluster.replicas, 3);
    Ok(())
}

#[tokio::test]
async fn no_client_is_sent_to_a_port_that_is_off() -> TestResult {
    let mut config = service()?;
    config.client.listen = vec![LOOPBACK];
    let (closed, open) = pair(config).await?;
    assert_eq!((closed.addresses().client.port(), closed.addresses().admin), (0, None));
    assert_eq!(open.members().iter().filter_map(|it| it.client).count(), 1);

    let mut stream = TcpStream::connect(open.addresses().cluster).await?;
    stream.write_all(b"CLUSTER SLOTS\r\nQUIT\r\n").await?;
    let mut replies = Vec::new();
    stream.read_to_end(&mut replies).await?;
    let map = Reply::decode(&replies)?;
    assert!(replies.starts_with(b"*1\r\n*3\r\n:0\r\n:16383\r\n"), "{map:?}");
    Ok(())
}
