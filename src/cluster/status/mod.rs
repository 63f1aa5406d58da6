//! Read-only data for the admin interface: `facts` about slots and copies (unrelated to the
//! *cluster facts*), the `overview_input`, and the `gauges`.

pub(super) mod facts;
pub(super) mod gauges;
mod overview_input;

use std::sync::{Arc, Mutex};

use overview_input::Holdings;

use crate::context::NodeContext;
use crate::events::observers::Observers;
use crate::failover::ownership::Ownership;
use crate::failover::roles::Roles;
use crate::peers::links::Links;

/// Describes the slots, copies and members for the admin interface.
pub(super) struct StatusReporter {
    context: Arc<NodeContext>,
    links: Arc<Links>,
    observers: Arc<Observers>,
    roles: Arc<Roles>,
    ownership: Arc<Ownership>,

    /// The last count of the copies, which is reused while its input stays the same.
    holdings: Mutex<Option<Holdings>>,
}

impl StatusReporter {
    pub(super) fn new(
        context: &Arc<NodeContext>,
        links: &Arc<Links>,
        observers: &Arc<Observers>,
        roles: &Arc<Roles>,
        ownership: &Arc<Ownership>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            links: Arc::clone(links),
            observers: Arc::clone(observers),
            roles: Arc::clone(roles),
            ownership: Arc::clone(ownership),
            holdings: Mutex::default(),
        })
    }
}
