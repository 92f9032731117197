//! The search for connections whose responses hold the memory that others wait for. It examines
//! one slice of the connections per turn, so that no turn takes longer with more of them.

use crate::clients::reply_memory::Sending;
use thalweg_base::Ticks;
use thalweg_runtime::ConnectionId;

use super::Connections;

/// The most connections that the search examines in a turn.
const CONNECTIONS_PER_TURN: usize = 256;

impl Connections {
    /// Starts or continues the search, and closes stalled connections at its end. Returns those of
    /// this slice whose finished responses are queued behind a delayed fetch.
    pub fn search_stalled(&mut self, now: Ticks) -> Vec<ConnectionId> {
        let mut blocked = Vec::new();
        let Some(mut search) = self.reply_memory.take_stall_search(now) else {
            return blocked;
        };
        let mut ids = self.ids.range(search.next..).copied();
        for id in ids.by_ref().take(CONNECTIONS_PER_TURN) {
            let open = self.map.get_mut(&id).expect("`ids` has the keys of `map`");
            let bytes = open.unsent.bytes();
            if bytes > open.outbound.bytes() && !open.waiting_fetches.is_empty() {
                blocked.push(id);
            }
            if let Some(since) = open.outbound.waiting_since() {
                search.sending.push(Sending {
                    since,
                    id,
                    bytes,
                    has_resumed: open.outbound.check_resumed(now),
                });
            }
        }
        if let Some(next) = ids.next() {
            search.next = next;
            self.reply_memory.stall_search = Some(search);
        } else {
            // Timeouts are judged as of the start, because progress since then may be unknown.
            let stalled = self
                .reply_memory
                .choose_stalled(search.sending, search.started);
            stalled.into_iter().for_each(|id| self.reset_stalled(id));
        }
        blocked
    }
}
