//! What runs on a draft: a script, or all commands of a transaction that has one.

use std::collections::BTreeMap;

use crate::command::transaction::{Step, steps};
use crate::command::{Id, Keyspace, Runs, limited};
use crate::resp::{Encoder, errors};
use crate::script::{self, Call, Commands, Sha, Stop};

use super::draft::{Draft, Draws};
use super::{Pace, Parts, is_by_hash, is_read_only};

/// The work that is counted for each command of a transaction. A short script ends before it has
/// counted any.
const STEP_WORK: usize = 200;

/// Runs an operation on a draft, and appends its reply.
pub(super) fn run(
    draft: &mut Draft<'_, '_>,
    whole: Step<'_, '_>,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    if whole.row.id != Id::Exec {
        return run_script(draft, (whole, text_of(whole)), reply);
    }
    let all = || steps(whole.row, whole.db, whole.args);
    for step in all() {
        let Some((name, seen)) = step.compared() else { continue };
        draft.select(step.db);
        if !draft.is_as_seen(name, seen)? {
            reply.null_array();
            return Ok(());
        }
    }
    let commands = || all().filter(|step| step.compared().is_none());
    reply.array(commands().count());
    // A text travels once: later steps name it by its hash.
    let mut texts = BTreeMap::new();
    for step in commands() {
        let row = step.row.id.row();
        if reply.is_over() {
            break;
        }
        draft.select(step.db);
        draft.look(STEP_WORK)?;
        reply.part(|reply| {
            if row.runs != Runs::Script {
                return draft.run(row, step.args, reply);
            }
            let named = text_of(step);
            let text = if is_by_hash(row) {
                Sha::parse(named).and_then(|sha| texts.get(&sha).copied())
            } else {
                Some(*texts.entry(Sha::of(named)).or_insert(named))
            };
            let Some(text) = text else {
                reply.error(errors::NOSCRIPT);
                return Ok(());
            };
            run_script(draft, (step, text), reply)
        })?;
    }
    Ok(())
}

/// The text of a script, or its hash.
fn text_of<'a>(step: Step<'_, 'a>) -> &'a [u8] {
    step.args.get(1).copied().unwrap_or_default()
}

fn run_script(
    draft: &mut Draft<'_, '_>,
    (Step { row, args, .. }, text): (Step<'_, '_>, &[u8]),
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    let Draws { pace, memory, .. } = draft.draws;
    if text.len() > script::SHORT_MAX && matches!(pace, Pace::Brief) {
        return Err(Stop::Again);
    }
    match Parts::of(args) {
        Ok(Parts { keys, arguments }) => {
            let is_read_only = is_read_only(row);
            let rights = limited::rights(row, args);
            script::run(&Call { text, keys, arguments, is_read_only, rights, memory }, draft, reply)
        }
        Err(error) => {
            reply.error(error);
            Ok(())
        }
    }
}
