//! The clients of a story. Each key has at most one command in flight, and each value is unique.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use chickadee_base::resp::Reply;

use crate::client::Client;
use crate::history::CommandOutcome;
use crate::stage::Stage;

/// The number of keys, which is enough for every replica set of five nodes.
pub(super) const KEYS: usize = 64;

/// The number that a key holds; `None` if it does not exist.
pub(super) type Value = Option<u32>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Get,
    Set,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Read(Value),
    Written(Value),
    /// The write has an unknown outcome.
    Doubtful(Value),
    /// The command has had no effect.
    Failed,
}

/// A command that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exchange {
    pub(super) key: usize,
    pub(super) host: usize,
    pub(super) began: Duration,
    pub(super) answer: Answer,
}

impl Exchange {
    pub(super) const fn has_succeeded(&self) -> bool {
        matches!(self.answer, Answer::Read(_) | Answer::Written(_))
    }
}

#[derive(Default)]
pub(super) struct Clients {
    busy: BTreeSet<usize>,
    ended: Rc<RefCell<Vec<Exchange>>>,
    last_value: u32,
}

pub(super) fn key_name(key: usize) -> String {
    format!("key:{key}:")
}

impl Clients {
    pub(super) fn are_idle(&self) -> bool {
        self.busy.is_empty()
    }

    /// Sends a command after `delay`, unless its key has one in flight.
    pub(super) fn send(
        &mut self,
        stage: &Stage,
        host: usize,
        command: Command,
        key: usize,
        delay: Duration,
    ) {
        if !self.busy.insert(key) {
            return;
        }
        self.last_value += 1;
        let value = self.last_value;
        let mut client = Client::new(vec![stage.address(host)]);
        let began = stage.elapsed() + delay;
        let ended = Rc::clone(&self.ended);
        stage.spawn(async move {
            tokio::time::sleep(delay).await;
            let answer = run(&mut client, command, &key_name(key), value).await;
            ended.borrow_mut().push(Exchange { key, host, began, answer });
        });
    }

    pub(super) fn take_ended(&mut self) -> Vec<Exchange> {
        let ended = self.ended.take();
        self.busy.retain(|key| ended.iter().all(|it| it.key != *key));
        ended
    }
}

async fn run(client: &mut Client, command: Command, key: &str, value: u32) -> Answer {
    let (reply, written) = match command {
        Command::Set => (client.run(&["SET", key, &value.to_string()]).await, Some(value)),
        Command::Delete => (client.run(&["DEL", key]).await, None),
        Command::Get => {
            return match client.run(&["GET", key]).await {
                Ok(Reply::Bulk(digits)) => {
                    Answer::Read(Some(String::from_utf8_lossy(&digits).parse().expect("a number")))
                }
                Ok(Reply::Null) => Answer::Read(None),
                _ => Answer::Failed,
            };
        }
    };
    match CommandOutcome::from_reply(&reply) {
        CommandOutcome::Done(_) => Answer::Written(written),
        CommandOutcome::Unknown => Answer::Doubtful(written),
        CommandOutcome::Refused | CommandOutcome::NotExecuted => Answer::Failed,
    }
}
