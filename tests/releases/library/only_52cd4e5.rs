//! The library API that release 0.4.0 (commit 52cd4e5) offers to a program that embeds a node, and
//! that release 0.3.0 lacks.

use chickadee::admin::status::ReloadReport;
use chickadee::types::{ClusterId, FigureId, Quorum, RenameRef};
use chickadee::{Error, LoadError};

use super::both::Outcome;

#[test]
fn a_cluster_id_is_parsed_and_shown() -> Outcome {
    let id: ClusterId = "00000000000000ff".parse()?;
    assert_eq!((id, id.to_string().len()), (ClusterId(255), 16));
    Ok(())
}

#[test]
fn the_added_types_keep_their_names() {
    assert!(matches!(
        LoadError::<u8>::from(Error::LoadFailed),
        LoadError::Cache(Error::LoadFailed)
    ));
    assert_eq!(None.map(|it: ReloadReport| (it.changed, it.needs_restart)), None);
    assert_eq!(None.map(|it: RenameRef<'static>| (it.from, it.base, it.key, it.version)), None);
    assert_eq!(None::<Quorum>, None);
    assert_ne!(FigureId::DROPPED_WRITES, FigureId::FOREIGN_CLUSTER);
}
