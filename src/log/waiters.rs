//! Delayed fetches that wait for data. They are woken when records become visible, without polling.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;

use super::offset::FetchToken;
use super::streams::{NumberMap, StreamMap};
use thalweg_base::ByteCount;
use thalweg_journal::StreamId;

/// One waiting fetch.
#[derive(Debug)]
struct Waiter {
    /// Bytes that must still become visible, at least one.
    missing: u64,
    streams: Vec<StreamId>,
}

/// All waiting fetches of a shard.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    by_token: NumberMap<FetchToken, Waiter>,
    /// The fetches that wait for each stream; streams without any are left out.
    by_stream: StreamMap<BTreeSet<FetchToken>>,
    /// Woken fetches that the caller has not taken yet.
    woken: Vec<FetchToken>,
}

impl Waiters {
    /// Parks a fetch. If it is already waiting, adds the streams and keeps the lower byte count.
    pub fn wait(&mut self, token: FetchToken, streams: &[StreamId], missing: ByteCount) {
        let mut streams = streams.to_vec();
        streams.sort_unstable();
        streams.dedup();
        for stream in &streams {
            self.by_stream.entry(*stream).or_default().insert(token);
        }
        let missing = missing.0.max(1);
        match self.by_token.entry(token) {
            Entry::Vacant(entry) => {
                entry.insert(Waiter { missing, streams });
            }
            Entry::Occupied(mut entry) => {
                let waiter = entry.get_mut();
                waiter.missing = waiter.missing.min(missing);
                waiter.streams.append(&mut streams);
            }
        }
    }

    pub fn cancel(&mut self, token: FetchToken) -> bool {
        let Some(waiter) = self.by_token.remove(&token) else {
            return false;
        };
        for stream in waiter.streams {
            let Some(tokens) = self.by_stream.get_mut(&stream) else {
                continue;
            };
            tokens.remove(&token);
            if tokens.is_empty() {
                self.by_stream.remove(&stream);
            }
        }
        true
    }

    /// Credits `bytes` of newly visible data in `stream`, and wakes the fetches that have enough.
    pub fn advanced(&mut self, stream: StreamId, bytes: u64) {
        let Some(tokens) = self.by_stream.get(&stream) else {
            return;
        };
        let first_new = self.woken.len();
        for token in tokens {
            let waiter = self.by_token.get_mut(token);
            let Some(waiter) = waiter else { continue };
            waiter.missing = waiter.missing.saturating_sub(bytes);
            if waiter.missing == 0 {
                self.woken.push(*token);
            }
        }
        self.forget_from(first_new);
    }

    /// Wakes all fetches that wait for `stream`, after a change other than new data.
    pub fn wake_all(&mut self, stream: StreamId) {
        let first_new = self.woken.len();
        if let Some(tokens) = self.by_stream.get(&stream) {
            self.woken.extend(tokens);
            self.forget_from(first_new);
        }
    }

    /// Moves the woken fetches to `out`, each once.
    pub fn take_woken(&mut self, out: &mut Vec<FetchToken>) {
        if !self.woken.is_empty() {
            out.append(&mut self.woken);
        }
    }

    fn forget_from(&mut self, first_new: usize) {
        for index in first_new..self.woken.len() {
            let token = self.woken[index];
            self.cancel(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: StreamId = StreamId(20);
    const B: StreamId = StreamId(21);

    fn woken(waiters: &mut Waiters) -> Vec<u64> {
        let mut out = Vec::new();
        waiters.take_woken(&mut out);
        out.into_iter().map(|token| token.0).collect()
    }

    #[test]
    fn a_fetch_is_woken_once_all_its_streams_together_have_the_bytes() {
        let mut waiters = Waiters::default();
        waiters.wait(FetchToken(1), &[A, B], ByteCount(100));

        waiters.advanced(A, 60);
        assert!(woken(&mut waiters).is_empty());
        waiters.advanced(B, 60);
        waiters.advanced(B, 60);

        assert_eq!(woken(&mut waiters), [1]);
        assert!(!waiters.cancel(FetchToken(1)));
    }

    #[test]
    fn a_fetch_that_waits_for_one_stream_after_the_other_is_woken_by_each() {
        for stream in [A, B] {
            let mut waiters = Waiters::default();
            waiters.wait(FetchToken(1), &[A], ByteCount(100));
            waiters.wait(FetchToken(1), &[A, B], ByteCount(1));

            waiters.advanced(stream, 60);

            assert_eq!(woken(&mut waiters), [1]);
            assert!(waiters.by_stream.is_empty());
        }
    }

    #[test]
    fn a_fetch_that_was_cancelled_is_not_woken_and_leaves_nothing_behind() {
        let mut waiters = Waiters::default();
        waiters.wait(FetchToken(1), &[A, B], ByteCount(1));

        assert!(waiters.cancel(FetchToken(1)));
        waiters.advanced(A, 60);

        assert!(woken(&mut waiters).is_empty());
        assert!(waiters.by_stream.is_empty());
        assert!(waiters.by_token.is_empty());
    }

    #[test]
    fn a_changed_stream_wakes_all_its_waiting_fetches() {
        let mut waiters = Waiters::default();
        waiters.wait(FetchToken(1), &[A], ByteCount(1_000));
        waiters.wait(FetchToken(2), &[A, B], ByteCount(1_000));
        waiters.wait(FetchToken(3), &[B], ByteCount(1_000));

        waiters.wake_all(A);

        assert_eq!(woken(&mut waiters), [1, 2]);
    }

    #[test]
    fn a_fetch_that_names_a_stream_twice_is_woken_once() {
        let mut waiters = Waiters::default();
        waiters.wait(FetchToken(1), &[A, A], ByteCount(1));

        waiters.wake_all(A);
        waiters.advanced(A, 5);

        assert_eq!(woken(&mut waiters), [1]);
    }
}
