//! `CLIENT MAINT_NOTIFICATIONS`: subscribes to the `MOVING` notification of `clients::maintenance`.

use crate::Port;
use crate::clients::maintenance::{Endpoint, MovingRequest};
use crate::commands::context::{CommandContext, ErrorReply, SYNTAX, on_or_off};
use crate::commands::subscribe;

/// Runs `CLIENT MAINT_NOTIFICATIONS`.
pub(crate) fn run(
    switch: &[u8],
    options: &[&[u8]],
    context: &mut CommandContext<'_>,
) -> Result<(), ErrorReply> {
    let wanted = match options {
        [] => Endpoint::Any,
        [name, kind] if name.eq_ignore_ascii_case(b"moving-endpoint-type") => {
            Endpoint::named(kind).ok_or(SYNTAX)?
        }
        _ => return Err(SYNTAX),
    };
    let endpoint =
        if context.server.live().config.moving_address { wanted } else { Endpoint::None };
    let needs_address = options.last().is_some_and(|kind| !kind.eq_ignore_ascii_case(b"none"));
    // Only clients that use the client port are notified. Cluster clients follow the slot map
    // instead. A client of the Unix socket has no other node to move to.
    let is_notified = on_or_off(switch)?
        && context.port == Port::Client
        && !context.client.entrance().sentinel
        && !context.client.endpoints().is_unix();
    let asked = is_notified.then(|| MovingRequest {
        mailbox: subscribe::mailbox(context),
        endpoint,
        needs_address,
    });
    context.client.moving().set(asked);
    Ok(())
}
