//! What runs on a draft: a script, or all commands of a transaction that has one.

use crate::command::transaction::{Step, steps};
use crate::command::{Id, Keyspace, Runs, table};
use crate::resp::Encoder;
use crate::script::{self, Call, Commands, Stop};

use super::draft::{Draft, Draws};
use super::{Pace, Parts};

/// The work that is counted for each command of a transaction. A short script ends before it has
/// counted any.
const STEP_WORK: usize = 1_000;

/// Runs an operation on a draft, and appends its reply.
pub(super) fn run(
    draft: &mut Draft<'_, '_>,
    whole: Step<'_, '_>,
    draws: Draws,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    if whole.row.id != Id::Exec {
        return run_script(draft, whole, draws, reply);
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
    for step in commands() {
        let Some(row) = table::by_wire(step.row.id.wire()) else { continue };
        if reply.is_over() {
            break;
        }
        draft.select(step.db);
        draft.look(STEP_WORK)?;
        reply.part(|reply| {
            if row.runs == Runs::Script {
                run_script(draft, step, draws, reply)
            } else {
                draft.run(row, step.args, reply)
            }
        })?;
    }
    Ok(())
}

fn run_script(
    draft: &mut Draft<'_, '_>,
    Step { row, args, .. }: Step<'_, '_>,
    Draws { pace, memory, .. }: Draws,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    let text = args.get(1).copied().unwrap_or_default();
    if text.len() > script::SHORT_MAX && matches!(pace, Pace::Brief) {
        return Err(Stop::Again);
    }
    match Parts::of(args) {
        Ok(Parts { keys, arguments }) => {
            let is_read_only = row.id == Id::EvalRo;
            script::run(&Call { text, keys, arguments, is_read_only, memory }, draft, reply)
        }
        Err(error) => {
            reply.error(error);
            Ok(())
        }
    }
}
