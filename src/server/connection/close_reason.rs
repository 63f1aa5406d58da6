//! The reasons for which a connection ends.

/// The reason why a connection ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The client closed it, or it broke.
    ByClient,
    /// A request ended the connection: for example `QUIT`, one wrong password too many, or an HTTP
    /// request, which Redis treats as an attack.
    Quit,
    /// The node closed it, for example for `CLIENT KILL` or because it is stopping.
    ByNode,
    /// No input arrived for `client.idle_timeout`.
    Idle,
    /// The input was not valid RESP.
    Protocol,
    /// The client did not read its replies, or they exceeded `client.output_buffer_limit`.
    Output,
    /// The buffers of all clients exceeded their budget, and this connection had the largest.
    Memory,
    /// The node stalled at some time after the connection was made. Requests may have waited in the
    /// socket during the stall, and the client may have given up on them.
    Stalled,
}
