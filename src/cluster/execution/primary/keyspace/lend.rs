//! Runs a client's `GET` at the node of its connection, which borrows a large value from the store.

use bytes::Bytes;
use chickadee_base::limits::LENT_VALUE_MIN;
use chickadee_base::resp::Encoder;
use chickadee_command::{CommandError, EntryView, Keyspace as _};

use super::SlotKeyspace;

impl SlotKeyspace<'_> {
    /// Writes the reply to `GET`. Of a large value it writes only the header, and sets `lent`.
    #[inline]
    pub(super) fn get_or_lend(
        &mut self,
        name: &[u8],
        reply: &mut Encoder<'_>,
        lent: &mut Option<Bytes>,
    ) {
        match self.get(name).map(EntryView::string).transpose() {
            Ok(Some(string)) if string.value.len() >= LENT_VALUE_MIN => {
                if reply.bulk_header(string.value.len()) {
                    let value = self.shard.lend(&self.place(name));
                    *lent = Some(value.expect("the shard has been locked since the lookup"));
                }
            }
            Ok(string) => reply.optional(string.map(|string| string.value)),
            Err(error) => error.encode(reply),
        }
        if reply.take_back() {
            CommandError::ReplyTooLong.encode(reply);
        }
    }
}
