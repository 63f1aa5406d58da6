//! Finds rows of the table: by the names that clients send, and by their numbers.

use crate::command::row::{Row, Runs};
use crate::command::table::{ROWS, TABLE};

/// Where a name's place in [`INDEX`] begins; 4 times as many places as rows keep runs short.
const PLACES: usize = 1024;

const fn hash(name: &[u8]) -> usize {
    let mut hash: u32 = 0x811c_9dc5;
    let mut at = 0;
    while at < name.len() {
        hash = (hash ^ (name[at] | 0x20) as u32).wrapping_mul(0x0100_0193);
        at += 1;
    }
    (hash ^ (hash >> 15)) as usize % PLACES
}

/// Row number + 1 by hash of the name, with the next place taken on a collision; 0 is empty.
static INDEX: [u8; PLACES] = {
    let mut index = [0; PLACES];
    let mut row = 0;
    while row < TABLE.len() {
        let mut place = hash(TABLE[row].name.as_bytes());
        while index[place] != 0 {
            place = (place + 1) % PLACES;
        }
        #[expect(clippy::cast_possible_truncation, reason = "asserted below: fewer than 256 rows")]
        let number = row as u8 + 1;
        index[place] = number;
        row += 1;
    }
    index
};

const _: () = assert!(TABLE.len() < PLACES / 4 && TABLE.len() < 255);

/// The longest name; a longer one needs no look.
const NAME_MAX: usize = 20;

/// The row of the command of this name, in any case of letters.
pub fn lookup(name: &[u8]) -> Option<&'static Row> {
    if name.len() > NAME_MAX {
        return None;
    }
    let mut place = hash(name);
    loop {
        let row = usize::from(*INDEX.get(place)?).checked_sub(1).and_then(|row| ROWS.get(row))?;
        if row.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(row);
        }
        place = (place + 1) % PLACES;
    }
}

/// How many commands there are; subcommands are not counted apart.
pub const COUNT: usize = TABLE.len();

/// Above every number of a row.
pub const NUMBERS: usize = 620;

/// Row number + 1 by wire number; a subcommand's is its container's, 0 is none.
static PLACE: [u8; NUMBERS] = {
    let mut places = [0; NUMBERS];
    let mut row = 0;
    while row < TABLE.len() {
        #[expect(clippy::cast_possible_truncation, reason = "asserted above: fewer than 256 rows")]
        let place = row as u8 + 1;
        places[TABLE[row].id as usize] = place;
        let mut sub = 0;
        while sub < TABLE[row].subcommands.len() {
            places[TABLE[row].subcommands[sub].id as usize] = place;
            sub += 1;
        }
        row += 1;
    }
    places
};

/// The position of a row in [`ROWS`]; a subcommand's is its container's.
pub fn place(row: &Row) -> Option<usize> {
    usize::from(*PLACE.get(usize::from(row.id.wire()))?).checked_sub(1)
}

/// The row of the command with this number; subcommands that never travel have none.
pub fn by_wire(wire: u16) -> Option<&'static Row> {
    by_number(wire).filter(|row| row.runs == Runs::Slot || !row.name.contains('|'))
}

/// The row of the command or subcommand with this number.
pub fn by_number(number: u16) -> Option<&'static Row> {
    let place = usize::from(*PLACE.get(usize::from(number))?).checked_sub(1)?;
    let row = ROWS.get(place)?;
    let is_it = |row: &&Row| row.id.wire() == number;
    Some(row).filter(is_it).or_else(|| row.subcommands.iter().find(is_it))
}

/// The row of a subcommand by the name that a client sends, in any case of letters.
pub fn lookup_subcommand(container: &'static Row, name: &[u8]) -> Option<&'static Row> {
    container.subcommands.iter().find(|row| row.last_name().as_bytes().eq_ignore_ascii_case(name))
}
