//! Hash maps keyed by internal ids.

use std::collections::HashMap;

use rustc_hash::FxBuildHasher;

/// A hash map for keys that clients cannot choose. It is faster than a DoS-resistant map, and
/// deterministic. Its iteration order has no meaning.
pub type IdMap<K, V> = HashMap<K, V, FxBuildHasher>;
