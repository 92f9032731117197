//! The consumers that this shard has lately sent to a follower (KIP-392).
//!
//! A follower may refuse a consumer, or be unreachable for it, without its leader knowing that. To
//! send the consumer there again at once would stall it. So one that comes back is served by the
//! leader for a while.

use std::collections::BTreeMap;

use thalweg_base::{Span, Ticks};
use thalweg_journal::StreamId;
use thalweg_runtime::ConnectionId;

/// A consumer that comes back within this time has failed at the follower. It is longer than the
/// clients' request timeouts, and shorter than the five minutes after which they come back anyway.
const RETURN_WINDOW: Span = Span::seconds(120);

/// How long the leader serves a consumer that has come back.
pub const LEADER_SERVES: Span = Span::seconds(5);

/// The limit of remembered redirects, which take about 15 MiB. The leader serves further consumers
/// until some expire.
const REDIRECTS_MAX: usize = 250_000;

#[derive(Clone, Copy, Debug)]
struct Redirect {
    has_returned: bool,
    expires: Ticks,
}

#[derive(Debug, Default)]
pub struct Redirects {
    recent: BTreeMap<(ConnectionId, StreamId), Redirect>,
    /// The time at which expired redirects are removed next.
    sweep_at: Ticks,
}

impl Redirects {
    /// Returns whether to send this consumer of a partition to a follower now, and records that.
    pub fn try_redirect(&mut self, client: ConnectionId, stream: StreamId, now: Ticks) -> bool {
        if now >= self.sweep_at {
            self.recent.retain(|_, it| it.expires > now);
            self.sweep_at = now + RETURN_WINDOW;
        }
        let recent = self.recent.get_mut(&(client, stream));
        if let Some(redirect) = recent.filter(|it| it.expires > now) {
            if !std::mem::replace(&mut redirect.has_returned, true) {
                redirect.expires = now + LEADER_SERVES;
            }
            return false;
        }
        if self.recent.len() >= REDIRECTS_MAX {
            return false;
        }
        let redirect = Redirect {
            has_returned: false,
            expires: now + RETURN_WINDOW,
        };
        self.recent.insert((client, stream), redirect);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redirects_at(redirects: &mut Redirects, stream: u64, seconds: u64) -> bool {
        let now = Ticks(0) + Span::seconds(seconds);
        redirects.try_redirect(ConnectionId(1), StreamId(stream), now)
    }

    #[test]
    fn a_consumer_that_comes_back_early_is_served_for_five_seconds() {
        let mut redirects = Redirects::default();

        let sent = [0, 30, 34, 35, 335].map(|time| redirects_at(&mut redirects, 20, time));

        assert_eq!(sent, [true, false, false, true, true]);
    }

    #[test]
    fn no_consumer_is_redirected_while_too_many_are_remembered() {
        let mut redirects = Redirects::default();
        let limit = REDIRECTS_MAX as u64;
        assert!((0..limit).all(|stream| redirects_at(&mut redirects, stream, 0)));

        let sent = [1, 120].map(|time| redirects_at(&mut redirects, limit, time));

        assert_eq!(sent, [false, true]);
        assert_eq!(redirects.recent.len(), 1);
    }
}
