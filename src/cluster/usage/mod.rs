//! Usage by prefix and hot keys: connects the estimators in [`crate::usage`] to the cluster.
//!
//! Every key is counted at its primary, so copies are not counted twice.
//!
//! - `recorder` owns the samples of this node.
//! - `hooks` passes samples from the data path to the recorder.
//! - `gather` builds this node's reports, and collects those of all members.

mod gather;
mod hooks;
mod recorder;

pub(super) use recorder::UsageRecorder;
