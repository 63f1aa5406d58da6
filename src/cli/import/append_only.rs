//! Reads the commands of an append-only file, and applies them to a `Dataset`.

use bytes::Buf;
use chickadee_base::resp::{ParseOutcome, RequestParser};

use crate::cli::failure::Failure;
use crate::cli::import::dataset::Dataset;
use crate::cli::import::input::Input;
use crate::cli::import::link::{Command, command_parser};
use crate::cli::import::report::Report;
use crate::cli::import::snapshot::Feed;

/// The maximum length of an annotation, such as `#TS:1700000000`.
const ANNOTATION_MAX: usize = 1024;

/// Applies all remaining commands. As in Redis, an incomplete command or transaction at the end has
/// no effect.
pub(super) async fn replay_commands(
    report: &Report,
    input: &mut Input,
    dataset: &mut Dataset<'_>,
) -> Result<(), Failure> {
    let progress = report.progress(format!("replaying {}", input.name()), input.length());
    let mut parser = command_parser();
    let mut db = 0;
    let mut queued = Vec::new();
    let mut queued_bytes = 0;
    let mut is_in_transaction = false;
    while let Some(command) = next_command(input, &mut parser).await? {
        let is = |name: &[u8]| command[0].eq_ignore_ascii_case(name);
        is_in_transaction = is(b"MULTI") || is_in_transaction && !is(b"EXEC");
        queued_bytes += command.iter().map(|arg| arg.len() + 2 * size_of_val(arg)).sum::<usize>();
        dataset.check_capacity(queued_bytes)?;
        queued.push(command);
        if !is_in_transaction {
            queued.drain(..).try_for_each(|command| dataset.apply(&mut db, command))?;
            queued_bytes = 0;
            progress.set_position(input.offset());
        }
    }
    if is_in_transaction || !input.unread().is_empty() {
        let subject = format!("the last write of {}", input.name());
        report.fail(&subject, "the append-only file is cut off");
    }
    Ok(())
}

/// Returns the next complete command, or `None` at the end of the file.
async fn next_command(
    input: &mut Input,
    parser: &mut RequestParser,
) -> Result<Option<Command>, Failure> {
    let damaged = |input: &Input| {
        input.failure(&"the append-only file is damaged; `redis-check-aof --fix` cuts it off there")
    };
    loop {
        match input.peek(1).await? {
            [] => return Ok(None),
            b"*" => {}
            b"\r" | b"\n" => {
                input.unread().advance(1);
                continue;
            }
            b"#" => {
                let line = input.peek(ANNOTATION_MAX).await?;
                match memchr::memchr(b'\n', line) {
                    Some(end) => input.unread().advance(end),
                    None if line.len() < ANNOTATION_MAX => return Ok(None),
                    None => return Err(damaged(input)),
                }
                continue;
            }
            _ => return Err(damaged(input)),
        }
        let unread = input.unread();
        match parser.next(unread) {
            Ok(ParseOutcome::Request(request))
                if unread[..request.consumed()].ends_with(b"\r\n") =>
            {
                let command = request.each_arg(unread).map(<[u8]>::to_vec).collect();
                unread.advance(request.consumed());
                return Ok(Some(command));
            }
            Ok(ParseOutcome::Incomplete(needed)) => {
                if input.peek(needed).await?.len() < needed {
                    return Ok(None);
                }
            }
            Ok(ParseOutcome::Request(_) | ParseOutcome::Skip(_)) | Err(_) => {
                return Err(damaged(input));
            }
        }
    }
}
