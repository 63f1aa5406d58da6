//! A client's line in `CLIENT LIST`, with the fields of Redis 7.4.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use chickadee_base::types::Instant;
use chickadee_command::table;

use crate::clients::{Client, millis};

/// The part of a connection's session state that `CLIENT LIST` shows. Other connections read this
/// copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionSummary {
    /// The number of commands queued since `MULTI`; `None` outside `MULTI`.
    pub(crate) queued: Option<usize>,
    pub(crate) queued_bytes: usize,
    /// The number of watched keys.
    pub(crate) watched: usize,
    /// The id of the client that receives this client's invalidations, or 0 if `CLIENT TRACKING`
    /// had no `REDIRECT`; `None` if tracking is off.
    pub(crate) redirect: Option<u64>,
    /// The letters for the field `flags`, each in a fixed position and `None` if it does not apply:
    /// `O` (`MONITOR`), `x` (`MULTI`), then `t`, `R`, `B` and `r`.
    pub(crate) flags: [Option<char>; 6],
}

/// The descriptor of a client's socket, and the sizes of its buffers in bytes.
#[derive(Debug, Default)]
pub(crate) struct SocketState {
    descriptor: OnceLock<i32>,
    input: AtomicUsize,
    input_free: AtomicUsize,
    output: AtomicUsize,
}

impl SocketState {
    pub(crate) fn set_descriptor(&self, descriptor: i32) {
        self.descriptor.get_or_init(|| descriptor);
    }

    /// Records the used and free size of the buffer of unprocessed requests, and the size of the
    /// unsent replies.
    pub(crate) fn set_buffers(&self, input: &Vec<u8>, output: usize) {
        self.input.store(input.len(), Ordering::Relaxed);
        self.input_free.store(input.capacity() - input.len(), Ordering::Relaxed);
        self.output.store(output, Ordering::Relaxed);
    }
}

/// The bytes of unprocessed requests, and of unsent replies and messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BufferSizes {
    pub(crate) input: usize,
    pub(crate) output: usize,
}

impl Client {
    pub(crate) fn buffer_sizes(&self) -> BufferSizes {
        let messages = self.mailbox.get().map_or(0, |mailbox| mailbox.bytes());
        BufferSizes {
            input: self.socket.input.load(Ordering::Relaxed),
            output: self.socket.output.load(Ordering::Relaxed) + messages,
        }
    }

    /// Returns the client's line. The fields for buffers that only Redis has are 0.
    pub(crate) fn line(&self, now: Instant) -> String {
        let info = self.info();
        let SessionSummary { queued, queued_bytes, watched, redirect, flags } = info.session;
        let active = self.last_active.load(Ordering::Relaxed);
        let command = table::by_number(self.last_command.load(Ordering::Relaxed));
        let [sub, psub, ssub] = self.subscriptions().counts();
        let [input, input_free, output] =
            [&self.socket.input, &self.socket.input_free, &self.socket.output]
                .map(|bytes| bytes.load(Ordering::Relaxed));
        let [monitor, multi, tracking @ .., read_only] = flags;
        let subscribed = self.is_subscribed().then_some('P');
        let flags = [monitor, subscribed, multi, self.is_blocked().then_some('b')];
        let unix = self.endpoints.is_unix().then_some('U');
        let flags = flags.into_iter().chain(tracking).chain([
            unix,
            read_only,
            self.is_no_evict().then_some('e'),
        ]);
        let flags: String = flags.chain([info.no_touch.then_some('T')]).flatten().collect();
        let text = String::from_utf8_lossy;
        format!(
            "id={id} addr={from} laddr={to} fd={descriptor} name={name} age={age} idle={idle} \
             flags={flags} db={db} sub={sub} psub={psub} ssub={ssub} multi={multi} watch={watched} \
             qbuf={input} qbuf-free={input_free} argv-mem=0 multi-mem={queued_bytes} rbs=0 rbp=0 \
             obl=0 oll={lists} omem={output} tot-mem={total} events={events} cmd={command} \
             user={user} redir={redirect} resp={proto} lib-name={library} lib-ver={version}",
            id = self.id,
            from = self.endpoints.remote(),
            to = self.endpoints.local(),
            descriptor = self.socket.descriptor.get().unwrap_or(&-1),
            name = text(&info.name),
            age = now.saturating_since(self.since).as_secs(),
            idle = millis(now).saturating_sub(active) / 1000,
            flags = if flags.is_empty() { "N" } else { &flags },
            db = info.db.get(),
            multi = queued.map_or(-1, usize::cast_signed),
            lists = usize::from(output > 0),
            total = self.buffered(),
            events = if output > 0 { "rw" } else { "r" },
            command = command.map_or("NULL", |spec| spec.name),
            user = info.user_name(),
            redirect = redirect.map_or(-1, u64::cast_signed),
            proto = info.proto.number(),
            library = text(&info.library),
            version = text(&info.library_version),
        )
    }
}
