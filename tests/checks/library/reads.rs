//! Reads from the node's own copy, on the caller's thread.

use std::time::Duration;

use chickadee::Node;
use chickadee::config::ReadPolicy;
use futures_util::FutureExt;

use super::{TestResult, pair, ready, service, until, without_tokio};

const ON_CALLER: &str = "chickadee_library_calls_total{thread=\"caller\"}";
const ON_NODE: &str = "chickadee_library_calls_total{thread=\"node\"}";
const ON_REPLICA: &str = "chickadee_replica_reads_total";

fn metric(node: &Node, series: &str) -> TestResult<usize> {
    let text = node.metrics();
    Ok(text.lines().find_map(|line| line.strip_prefix(series)).ok_or(series)?.trim().parse()?)
}

async fn filled(node: &Node) -> TestResult<Vec<String>> {
    let keys: Vec<_> = (0..40).map(|number| format!("key:{number}")).collect();
    node.cache().set_many(keys.iter().zip(&keys), None).await?;
    Ok(keys)
}

#[tokio::test]
async fn the_own_replica_answers_on_any_thread_and_misses_no_write() -> TestResult {
    let (writer, reader) = pair(service()?).await?;
    let keys = filled(&writer).await?;
    let cache = reader.cache();
    until(async || {
        let before = metric(&reader, ON_CALLER)?;
        for key in &keys {
            assert_eq!(without_tokio(cache.get(key))?, Some(key.clone().into()));
        }
        Ok(metric(&reader, ON_CALLER)? - before == keys.len())
    })
    .await?;
    assert!(metric(&reader, ON_REPLICA)? > 0);
    for (number, key) in keys.iter().cycle().take(200).enumerate() {
        [&writer, &reader][number % 3 % 2].cache().set(key, number.to_string()).await?;
        assert_eq!(cache.get(key).await?, Some(number.to_string().into()));
    }
    Ok(())
}

#[tokio::test]
async fn only_primaries_answer_if_the_settings_say_so() -> TestResult {
    let mut config = service()?;
    config.client.library_reads = ReadPolicy::Primary;
    let (writer, reader) = pair(config).await?;
    let keys = filled(&writer).await?;
    let values: Vec<_> = keys.iter().map(|key| Some(key.clone().into())).collect();
    // The other node shows that the reads last long enough for a lease.
    until(async || {
        for node in [&reader, &writer] {
            assert_eq!(node.cache().get_many(&keys).await?, values);
        }
        Ok(metric(&writer, ON_REPLICA)? > 5 * keys.len())
    })
    .await?;
    assert_eq!(metric(&reader, ON_REPLICA)?, 0);
    assert!(metric(&reader, ON_NODE)? > 0);
    Ok(())
}

#[tokio::test]
async fn a_local_read_is_ready_at_once_and_respects_types_and_expiry() -> TestResult {
    let node = ready(service()?).await?;
    let cache = node.cache();
    for value in [Vec::new(), b"\r\n$1\r\n".to_vec(), vec![b'\n'; 100_000]] {
        cache.set("key", &value).await?;
        until(async || Ok(cache.get("key").now_or_never().is_some())).await?;
        assert_eq!(cache.get("key").await?, Some(value.into()));
    }
    cache.command(&[b"RPUSH", b"list", b"item"]).await?;
    assert!(cache.get("list").await.is_err_and(|it| it.to_string().starts_with("WRONGTYPE")));
    assert_eq!(cache.get_many(["list", "absent"]).await?, [None, None]);
    cache.set_for("key", "value", Duration::from_millis(20)).await?;
    until(async || Ok(cache.get("key").await?.is_none())).await
}

#[tokio::test]
async fn a_loop_of_local_reads_lets_other_tasks_run() -> TestResult {
    let node = ready(service()?).await?;
    let cache = node.cache();
    let reads = async {
        for _ in 0..1_000 {
            assert!(cache.get("key").await.is_ok());
        }
    };
    assert_eq!(reads.now_or_never(), None);
    Ok(())
}
