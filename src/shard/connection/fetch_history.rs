//! A connection's earlier fetches, which decide whether a follower serves its next one.

use thalweg_base::{Span, Ticks};

/// How long followers serve a connection whose rack has not chosen them. It covers the retries
/// with which clients bridge a leader change.
pub const FOLLOWER_SERVES: Span = Span::seconds(5);

/// What the last Fetch response of a connection has told its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastFetch {
    Served,
    /// An error has said that a partition has another leader.
    Refused,
    /// The leaders were named in place of such errors.
    Redirected,
}

/// What a connection's earlier fetches mean for its next one.
#[derive(Clone, Copy, Debug, Default)]
pub struct FetchHistory {
    /// `None` until the connection's first fetch.
    last: Option<LastFetch>,
    /// When a follower first served the connection since its last refusal.
    at_follower_since: Option<Ticks>,
}

impl FetchHistory {
    /// Returns whether the connection is a consumer's, and has not been sent to the new leaders.
    pub fn may_fetch_again(&self) -> bool {
        self.last.is_some_and(|it| it != LastFetch::Redirected)
    }

    /// Notes a fetch, and returns whether it follows a refusal.
    pub fn on_request(&mut self) -> bool {
        *self.last.get_or_insert(LastFetch::Served) == LastFetch::Refused
    }

    pub fn allows_followers(&self, now: Ticks) -> bool {
        (self.at_follower_since).is_none_or(|since| now.since(since) < FOLLOWER_SERVES)
    }

    pub fn on_response(&mut self, result: LastFetch, has_follower: bool, now: Ticks) {
        self.last = Some(result);
        if result != LastFetch::Served {
            self.at_follower_since = None;
        } else if has_follower {
            self.at_follower_since.get_or_insert(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_serve_a_connection_again_only_after_a_refusal() {
        let at = |seconds| Ticks(0) + Span::seconds(seconds);
        let mut history = FetchHistory::default();
        history.on_response(LastFetch::Served, false, at(0));
        assert!(history.allows_followers(at(60)), "it has read from leaders");

        history.on_response(LastFetch::Served, true, at(60));
        history.on_response(LastFetch::Served, true, at(64));
        assert!(history.allows_followers(at(64)));
        // The partitions of a session may be idle, and are then not refused yet.
        history.on_response(LastFetch::Served, false, at(65));
        assert!(!history.allows_followers(at(65)));

        history.on_response(LastFetch::Refused, false, at(66));
        assert!(history.allows_followers(at(66)));
    }
}
