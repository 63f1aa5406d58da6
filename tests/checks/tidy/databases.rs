//! Keeps the product from overlooking the databases above 15. `Db::new` and `Db::all` know only
//! the default ones, as the library has promised.

use super::{assert_tidy, product};

/// The files that mean the default databases: defaults of traits, and clients of older clusters.
const EXCEPTIONS: [&str; 3] =
    ["src/command/keyspace.rs", "src/server/backend.rs", "src/cli/export/databases.rs"];

#[test]
fn the_product_handles_all_databases() {
    let faults = product()
        .iter()
        .filter(|file| !EXCEPTIONS.contains(&file.path.as_str()))
        .filter(|file| {
            ["Db::new", "Db::all", "Db::try_from"].iter().any(|it| file.code.contains(it))
        })
        .map(|file| format!("{}: use `Db::from_number` or `Db::below`", file.path));
    assert_tidy(&faults.collect::<Vec<_>>());
}
