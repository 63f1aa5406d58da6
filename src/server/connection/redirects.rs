//! Answers `MOVED` on the cluster port, without changing the order of the commands on a key.
//!
//! The backend decides whether a slot is redirected, and may decide otherwise a moment later. But a
//! client resends a redirected command only after its pipeline, so a later command on the same key
//! must not run here. A slot therefore stays redirected until the connection runs out of requests.
//!
//! Pipelines, `MULTI` and scripts are redirected like single commands. `SSUBSCRIBE`, and commands
//! whose reply is turned off, are always served.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::resp::errors;
use chickadee_base::types::Slot;
use chickadee_command::table::parse::keys;
use chickadee_command::{CommandSpec, Runs};

use crate::Backend;
use crate::auth::permission::Rejection;

/// The slots of the requests that were redirected in the current pipeline, and their destinations.
#[derive(Debug, Default)]
pub(super) struct Redirects(BTreeMap<Slot, Arc<str>>);

impl Redirects {
    /// Refuses a request that is to be redirected. `SSUBSCRIBE` never is: it works at any node, and
    /// some libraries do not read its reply.
    pub(super) fn admit(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        backend: &impl Backend,
        tls: bool,
    ) -> Result<&'static CommandSpec, Rejection> {
        if spec.runs == Runs::Connection {
            return Ok(spec);
        }
        let slots = || keys(spec, args).map(|key| backend.slot_of(key));
        match self.decide(slots, |slot| backend.redirect(slot, tls)) {
            Some((slot, address)) => Err(Rejection::Moved(errors::moved(slot, &address))),
            None => Ok(spec),
        }
    }

    /// Returns the redirect for a request whose keys are in `slots`. `target` gives the backend's
    /// decision for the first slot, by which clients route a request.
    fn decide<I: Iterator<Item = Slot>>(
        &mut self,
        slots: impl Fn() -> I,
        target: impl FnOnce(Slot) -> Option<Arc<str>>,
    ) -> Option<(Slot, Arc<str>)> {
        let first = slots().next()?;
        let earlier =
            if self.0.is_empty() { None } else { slots().find_map(|it| self.0.get(&it).cloned()) };
        let address = earlier.or_else(|| target(first))?;
        self.0.extend(slots().map(|slot| (slot, Arc::clone(&address))));
        Some((first, address))
    }

    /// Records that all requests that have arrived are answered.
    pub(super) fn end_pipeline(&mut self) {
        if !self.0.is_empty() {
            self.0.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_request_overtakes_a_redirected_one_on_its_slots() {
        let other: Option<Arc<str>> = Some("10.0.0.2:16379".into());
        let decide = |redirects: &mut Redirects, slots: &[u16], target| {
            let slots = || slots.iter().copied().filter_map(Slot::new);
            redirects.decide(slots, |_| target).map(|(_, address)| address)
        };
        let mut redirects = Redirects::default();
        assert_eq!(decide(&mut redirects, &[], other.clone()), None);
        assert_eq!(decide(&mut redirects, &[1], other.clone()), other);
        assert_eq!(decide(&mut redirects, &[2], None), None);
        for slots in [&[1][..], &[2, 1], &[2]] {
            assert_eq!(decide(&mut redirects, slots, None), other, "{slots:?}");
        }
        redirects.end_pipeline();
        assert_eq!(decide(&mut redirects, &[1], None), None);
    }
}
