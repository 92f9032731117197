//! Hash maps keyed by ids that the broker itself assigns.

use crate::base::IdMap;
use crate::journal::StreamId;

/// A map keyed by a broker-assigned id.
pub(super) type NumberMap<K, V> = IdMap<K, V>;

/// A map keyed by stream id.
pub(super) type StreamMap<V> = NumberMap<StreamId, V>;
