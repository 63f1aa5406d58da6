//! The stream of key events.

use std::time::Duration;

use chickadee::{Db, Event, KeyEvent, KeyEvents};
use tokio::time::timeout;

use super::node::{Outcome, started};

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test]
async fn events_of_keys_are_heard() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let mut events: KeyEvents = node.cache().events();
    assert_eq!(timeout(MINUTE, events.next()).await?, Some(KeyEvent::Missed));
    node.cache().command(&[b"HSET", b"bird", b"name", b"tit"]).await?;
    node.cache().delete("bird").await?;
    let mut heard = Vec::new();
    while heard.len() < 2 {
        let next = timeout(MINUTE, events.next()).await?.ok_or("the node has stopped")?;
        if let KeyEvent::Happened { event, db, key } = next {
            assert_eq!((db, &key[..]), (Db::try_from(0)?, &b"bird"[..]));
            heard.push(event);
        }
    }
    assert_eq!(heard, [Event::HSet, Event::Del]);
    node.shutdown().await;
    Ok(())
}
