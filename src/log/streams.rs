//! Hash maps keyed by ids that the broker itself assigns.

use thalweg_base::IdMap;
use thalweg_journal::StreamId;

/// A map keyed by a broker-assigned id.
pub(super) type NumberMap<K, V> = IdMap<K, V>;

/// A map keyed by stream id.
pub(super) type StreamMap<V> = NumberMap<StreamId, V>;
