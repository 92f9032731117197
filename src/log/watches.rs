//! One-shot change notifications for fetch sessions and kept fetches.

use smallvec::SmallVec;

use super::offset::WatchToken;
use super::streams::{NumberMap, StreamMap};
use thalweg_journal::StreamId;

/// All watches of a shard.
///
/// A watch ends when it fires. The session then reads the stream and renews the watch in the same
/// step, so a change costs work only for sessions that are up to date.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// The watches of each stream; streams without any are left out.
    by_stream: StreamMap<SmallVec<WatchToken, 4>>,
    by_token: NumberMap<WatchToken, StreamMap<()>>,
    /// Fired watches that the caller has not taken yet.
    changed: Vec<(WatchToken, StreamId)>,
}

#[cfg(feature = "testing")]
impl crate::Partitions {
    /// Returns the number of partitions that have a watch.
    pub fn watched_count(&self) -> usize {
        self.watches.by_stream.len()
    }
}

impl Watches {
    /// Registers `token` for the next change of `stream`. Idempotent.
    pub fn watch(&mut self, token: WatchToken, stream: StreamId) {
        let streams = self.by_token.entry(token).or_default();
        if streams.insert(stream, ()).is_none() {
            self.by_stream.entry(stream).or_default().push(token);
        }
    }

    pub fn end(&mut self, token: WatchToken, stream: StreamId) {
        let Some(streams) = self.by_token.get_mut(&token) else {
            return;
        };
        if streams.remove(&stream).is_none() {
            return;
        }
        if streams.is_empty() {
            self.by_token.remove(&token);
        }
        if let Some(tokens) = self.by_stream.get_mut(&stream) {
            tokens.retain(|other| *other != token);
            if tokens.is_empty() {
                self.by_stream.remove(&stream);
            }
        }
    }

    /// Cancels all watches of a session.
    pub fn end_all(&mut self, token: WatchToken) {
        for stream in self.by_token.remove(&token).unwrap_or_default().into_keys() {
            if let Some(tokens) = self.by_stream.get_mut(&stream) {
                tokens.retain(|other| *other != token);
                if tokens.is_empty() {
                    self.by_stream.remove(&stream);
                }
            }
        }
    }

    /// Fires the watches of `stream` after its high watermark, log start or leader changed.
    pub fn changed(&mut self, stream: StreamId) {
        if self.by_stream.is_empty() {
            return;
        }
        let Some(tokens) = self.by_stream.remove(&stream) else {
            return;
        };
        for token in tokens {
            if let Some(streams) = self.by_token.get_mut(&token) {
                streams.remove(&stream);
                if streams.is_empty() {
                    self.by_token.remove(&token);
                }
            }
            self.changed.push((token, stream));
        }
    }

    /// Moves the fired watches to `out`.
    pub fn take_changed(&mut self, out: &mut Vec<(WatchToken, StreamId)>) {
        if !self.changed.is_empty() {
            out.append(&mut self.changed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: WatchToken = WatchToken(1);
    const TWO: WatchToken = WatchToken(2);
    const A: StreamId = StreamId(20);
    const B: StreamId = StreamId(21);

    fn changed(watches: &mut Watches) -> Vec<(WatchToken, StreamId)> {
        let mut out = Vec::new();
        watches.take_changed(&mut out);
        out
    }

    #[test]
    fn a_watch_fires_once_and_again_only_after_it_is_renewed() {
        let mut watches = Watches::default();
        watches.watch(ONE, A);
        watches.watch(ONE, A);
        watches.watch(TWO, A);

        watches.changed(A);
        watches.changed(A);
        watches.changed(B);

        assert_eq!(changed(&mut watches), [(ONE, A), (TWO, A)]);
        watches.watch(TWO, A);
        watches.changed(A);
        assert_eq!(changed(&mut watches), [(TWO, A)]);
    }

    #[test]
    fn a_cancelled_watch_never_fires_and_leaves_no_state() {
        let mut watches = Watches::default();
        for stream in [A, B] {
            watches.watch(ONE, stream);
            watches.watch(TWO, stream);
        }

        watches.end_all(ONE);
        watches.end(TWO, A);
        watches.changed(A);
        watches.changed(B);

        assert_eq!(changed(&mut watches), [(TWO, B)]);
        assert!(watches.by_stream.is_empty());
        assert!(watches.by_token.is_empty());
    }
}
