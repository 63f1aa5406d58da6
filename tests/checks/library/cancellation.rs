//! Every future may be dropped. `now_or_never` polls one once, and drops it.

use chickadee::{KeyEvent, Node, Reply};
use futures_util::FutureExt;
use tokio::time::timeout;

use super::{TIMEOUT, TestResult, pair, ready, service, until};

#[tokio::test]
async fn a_dropped_blocking_command_takes_no_later_item() -> TestResult {
    let (first, _second) = pair(service()?).await?;
    let cache = first.cache();
    let cases = [
        ("BLPOP # 0", "RPUSH # job"),
        ("BRPOP other # 0", "RPUSH # job"),
        ("BLMOVE # {#}:taken LEFT LEFT 0", "RPUSH # job"),
        ("BLMPOP 0 1 # LEFT", "RPUSH # job"),
        ("BZPOPMIN # 0", "ZADD # 1 job"),
    ];
    // Enough keys to have some at each primary.
    for (number, (pop, push)) in cases.into_iter().cycle().take(15).enumerate() {
        let run = async |text: &str| {
            let text = text.replace('#', &format!("jobs:{number}"));
            cache.command(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>()).await
        };
        let mut dropped = Box::pin(run(pop));
        assert!((&mut dropped).now_or_never().is_none());
        // Two writes take as long as the first attempt on two keys.
        run("DEL other").await?;
        run("DEL #").await?;
        drop(dropped);
        let mut successor = Box::pin(run(pop));
        assert!((&mut successor).now_or_never().is_none());
        run(push).await?;
        assert_ne!(timeout(TIMEOUT, successor).await??, Reply::Null, "{pop}");
    }
    Ok(())
}

#[tokio::test]
async fn a_dropped_move_between_slots_finishes_its_attempt() -> TestResult {
    let (first, _second) = pair(service()?).await?;
    let cache = first.cache();
    for number in 0..8 {
        let [from, to] = ["from", "to"].map(|name| format!("{name}:{number}").into_bytes());
        cache.command(&[b"RPUSH", &from, b"job"]).await?;
        let args: [&[u8]; 4] = [b"BRPOPLPUSH", &from, &to, b"0"];
        let mut dropped = Box::pin(cache.command(&args));
        drop((&mut dropped).now_or_never());
        // The shard thread refuses this at once, after it has started the move.
        assert!(cache.command(&[b"BLPOP", b"other", b"-1"]).await.is_err());
        drop(dropped);
        until(async || Ok(cache.exists(&to).await?)).await?;
        assert!(!cache.exists(&from).await?);
    }
    Ok(())
}

#[tokio::test]
async fn dropped_calls_leave_whole_values_and_no_locks() -> TestResult {
    let (first, second) = pair(service()?).await?;
    let cache = first.cache();
    drop((
        cache.set("a", "1").now_or_never(),
        cache.set_for("b", "1", TIMEOUT * 10).now_or_never(),
        cache.set_if_absent("c", "1").now_or_never(),
        cache.increment("d", 1).now_or_never(),
        cache.set_many([("f", "1"), ("g", "1")], None).now_or_never(),
        cache.command(&[b"MSETNX", b"h", b"1", b"i", b"1"]).now_or_never(),
        cache.delete("j").now_or_never(),
        cache.get("a").now_or_never(),
        cache.get_many(["a", "b"]).now_or_never(),
        cache.exists("a").now_or_never(),
        cache.ttl("b").now_or_never(),
    ));
    let other = second.cache();
    for key in ["a", "b", "c", "d", "f", "g", "h", "i"] {
        until(async || Ok(other.exists(key).await?)).await?;
        assert_eq!(other.increment(key, 1).await?, 2, "{key}");
    }
    assert_eq!(other.increment("j", 1).await?, 1);
    Ok(())
}

#[tokio::test]
async fn dropped_waits_change_nothing() -> TestResult {
    let node = Node::start(service()?).await?;
    drop((node.ready().now_or_never(), node.pulse(TIMEOUT).now_or_never()));
    assert_eq!((node.told_to_stop().now_or_never(), node.stopped().now_or_never()), (None, None));
    timeout(TIMEOUT, node.ready()).await??;
    assert_eq!(node.pulse(TIMEOUT).await, Ok(()));

    let mut events = node.cache().events();
    assert_eq!(timeout(TIMEOUT, events.next()).await?, Some(KeyEvent::Missed));
    assert_eq!(events.next().now_or_never(), None);
    node.cache().set("key", "value").await?;
    let event = timeout(TIMEOUT, events.next()).await?;
    assert!(matches!(&event, Some(KeyEvent::Happened { key, .. }) if key == "key"), "{event:?}");
    Ok(())
}

#[tokio::test]
async fn a_dropped_stop_continues() -> TestResult {
    let (first, second) = pair(service()?).await?;
    second.cache().set("key", "value").await?;
    let _dropped = second.leave().now_or_never();
    timeout(TIMEOUT, second.shutdown()).await?;
    assert_eq!(second.leave().await, 0);
    assert!(first.cache().exists("key").await?);

    let _dropped = first.shutdown().now_or_never();
    Ok(timeout(TIMEOUT, first.stopped()).await?)
}

#[tokio::test]
async fn a_repeated_leave_reports_the_slots_that_the_first_abandoned() -> TestResult {
    let node = ready(service()?).await?;
    let _dropped = node.leave().now_or_never();
    assert_eq!(timeout(TIMEOUT, node.leave()).await?, 16_384);
    Ok(())
}

#[tokio::test]
async fn a_dropped_start_frees_the_folder() -> TestResult {
    let config = service()?;
    drop(Node::start(config.clone()).now_or_never());
    assert!(!config.node.data_dir.exists());
    ready(config).await.map(drop)
}
