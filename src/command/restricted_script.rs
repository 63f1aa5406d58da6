//! Internal variants of the script commands, for users with limited rights.
//!
//! A script runs at the primary of its keys, which does not know the client. So the client's node
//! sends it under another command number, with the user's encoded rights in place of the command
//! name. An older release cannot check the rights. It does not know that number, so it refuses the
//! request instead of running the script unrestricted. Clients cannot invoke these variants by
//! name, so they cannot supply rights of their own.

use crate::command::table::spec::{CommandSpec, level_of};
use crate::command::table::{Id, TABLE};

/// The restricted variants of the commands that run scripts and functions.
static ROWS: [CommandSpec; 6] = [
    like(Id::Eval, Id::EvalLimited),
    like(Id::EvalSha, Id::EvalShaLimited),
    like(Id::EvalRo, Id::EvalRoLimited),
    like(Id::EvalShaRo, Id::EvalShaRoLimited),
    like(Id::FCall, Id::FCallLimited),
    like(Id::FCallRo, Id::FCallRoLimited),
];

/// Returns a copy of the spec of `plain` under another number.
pub(super) const fn like(plain: Id, id: Id) -> CommandSpec {
    let mut index = 0;
    while TABLE[index].id.wire() != plain.wire() {
        index += 1;
    }
    let row = &TABLE[index];
    CommandSpec { id, level: level_of(id.wire(), row.runs), ..*row }
}

/// Returns the restricted variant of a command, or `None` if the command runs no script.
pub(crate) fn row_for(plain: &CommandSpec) -> Option<&'static CommandSpec> {
    ROWS.iter().find(|row| row.name == plain.name)
}

/// Returns the restricted variant with this command number, or `None` for any other number.
pub(crate) fn by_number(number: u16) -> Option<&'static CommandSpec> {
    ROWS.iter().find(|row| row.id.wire() == number)
}

/// Returns the encoded rights of the user who sent a script, or `None` if `row` is not a restricted
/// variant.
pub(crate) fn rights<'a>(row: &CommandSpec, args: &[&'a [u8]]) -> Option<&'a [u8]> {
    by_number(row.id.wire()).map(|_| args.first().copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Runs, table};

    #[test]
    fn every_script_command_has_an_internal_variant_at_level_two() {
        let scripts = table::ROWS.iter().filter(|row| row.runs == Runs::Script);
        let limited: Vec<_> = scripts.map(|plain| row_for(plain).unwrap()).collect();
        let numbers: Vec<_> = limited.iter().map(|row| (row.name, row.id.wire())).collect();
        let expected = [
            ("eval", 1000),
            ("evalsha", 1001),
            ("eval_ro", 1002),
            ("evalsha_ro", 1003),
            ("fcall", 1102),
            ("fcall_ro", 1103),
        ];
        assert_eq!(numbers, expected);
        for row in limited {
            assert_eq!((row.level, table::by_wire(row.id.wire())), (2, Some(row)));
            assert_ne!(table::lookup(row.name.as_bytes()), Some(row));
            assert_eq!(rights(row, &[]), Some(&b""[..]), "missing rights are not unrestricted");
        }
    }
}
