//! The data directory's manifest: which shards there are, and where each lives.
//!
//! Converts it to and from text. Callers read, write and flush the file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use thalweg_base::limits::{ALIGN_BYTES, RESERVE_SEGMENTS, SEGMENT_BYTES, SMALL_SEGMENT_BYTES};
use thalweg_base::{ByteCount, NodeId, ShardId, WallMs};
use thalweg_cluster::Recovery;
use thalweg_cluster::history::HistoryPosition;
use thalweg_journal::Settings;

/// The newest layout of a data directory that this version reads and writes. Format 2 differs
/// from 1 only in that 0.5.0 packs its rows by default.
pub const FORMAT: u32 = 2;

/// The valid segment sizes. In practice only powers of two are written.
const SEGMENT_SIZES: RangeInclusive<u64> = SMALL_SEGMENT_BYTES.0..=SEGMENT_BYTES.0;

/// The shards of a data directory. Their number does not change with the number of cores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// The cluster id, generated at the first start and shared by all nodes.
    pub cluster_id: String,
    pub node: NodeId,
    /// When `thalweg doctor --accept-clock` last accepted the wall clock, in milliseconds since
    /// 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_accepted: Option<WallMs>,
    /// The recovery order written by `thalweg cluster recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
    /// By shard, the stored position that the operator has allowed the metadata to lack.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accepted_history: BTreeMap<u16, HistoryPosition>,
    /// The next producer id of the backup from which the operator has last restored the directory.
    /// Lower ids are replaced, because the backup may lack epochs that producers have used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_below: Option<i64>,
    /// Whether the directory was restored from a backup, and its original may still use the bucket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_bucket_read_only: bool,
    /// The directory was created for a node of a cluster. Releases up to 0.2.0 (commit 6786e400)
    /// did not record it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub created_with_peers: bool,
    /// The last peer address of a node that was started with `--join`, for starts without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<String>,
    /// Whether a start has added shards to the existing ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_added_shards: bool,
    /// The segment file size. Omitted from the file if it is the default.
    #[serde(default = "usual_segment", skip_serializing_if = "is_usual_segment")]
    pub segment_bytes: u64,
    pub shards: Vec<ShardPlace>,
}

fn usual_segment() -> u64 {
    SEGMENT_BYTES.0
}

fn is_usual_segment(bytes: &u64) -> bool {
    *bytes == usual_segment()
}

/// The storage location of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardPlace {
    pub id: ShardId,
    /// The shard's directory: relative to the data directory, or absolute (`log.dirs`).
    pub directory: String,
    /// The journal's unique id. Every write group carries it, to detect leftovers of earlier
    /// journals in the same directory.
    pub incarnation: u64,
}

/// Why a manifest was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManifestError {
    /// Written by a newer version than this.
    Newer { found: u32 },
    /// The file could not be parsed; holds the parser's message.
    Unreadable(String),
    /// Shards are not numbered 0, 1, 2 and so on.
    Shards,
    /// The segment size is invalid.
    Segments { bytes: u64 },
}

impl Manifest {
    /// Creates the manifest of a new data directory, with one shard per entry of `incarnations`.
    pub fn new(node: NodeId, cluster_id: String, incarnations: &[u64]) -> Self {
        let none = Self {
            format: FORMAT,
            cluster_id,
            node,
            clock_accepted: None,
            recovery: None,
            accepted_history: BTreeMap::new(),
            restored_below: None,
            is_bucket_read_only: false,
            created_with_peers: false,
            peer_address: None,
            has_added_shards: false,
            segment_bytes: usual_segment(),
            shards: Vec::new(),
        };
        none.with_more(incarnations)
    }

    /// Adds a shard for each entry of `incarnations`.
    pub fn with_more(mut self, incarnations: &[u64]) -> Self {
        self.has_added_shards |= !self.shards.is_empty() && !incarnations.is_empty();
        for &incarnation in incarnations {
            let id = self.shards.len() as u16;
            self.shards.push(ShardPlace {
                id: ShardId(id),
                directory: format!("shard-{id}"),
                incarnation,
            });
        }
        self
    }

    /// Returns the journal settings for a shard.
    pub fn journal_of(&self, shard: &ShardPlace) -> Settings {
        Settings {
            segment_bytes: ByteCount(self.segment_bytes),
            reserve_bytes: ByteCount(RESERVE_SEGMENTS * self.segment_bytes),
            ..Settings::new(shard.incarnation)
        }
    }

    /// Returns the free space below which produces are rejected, unless a segment can be reused.
    pub fn free_bytes_min(&self) -> ByteCount {
        ByteCount((RESERVE_SEGMENTS + 1) * self.segment_bytes)
    }

    /// Serializes the manifest for `manifest.json`.
    pub fn to_text(&self) -> String {
        serde_json::to_string_pretty(self).expect("a manifest is plain data")
    }

    /// Parses and validates a manifest, rejecting newer formats.
    pub fn from_text(text: &str) -> Result<Self, ManifestError> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let unreadable = |error: serde_json::Error| ManifestError::Unreadable(error.to_string());
        let Format { format } = serde_json::from_str(text).map_err(unreadable)?;
        if format > FORMAT {
            return Err(ManifestError::Newer { found: format });
        }
        let manifest: Self = serde_json::from_str(text).map_err(unreadable)?;
        let in_order = (0..)
            .zip(&manifest.shards)
            .all(|(id, shard)| shard.id.0 == id);
        if manifest.shards.is_empty() || !in_order {
            return Err(ManifestError::Shards);
        }
        let bytes = manifest.segment_bytes;
        if !SEGMENT_SIZES.contains(&bytes) || !bytes.is_multiple_of(ALIGN_BYTES.0) {
            return Err(ManifestError::Segments { bytes });
        }
        Ok(manifest)
    }
}

impl std::fmt::Display for ManifestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Newer { found } => write!(
                f,
                "the data directory has format {found}, and this version supports up to {FORMAT}; \
                 use a newer version"
            ),
            Self::Unreadable(message) => write!(f, "cannot parse the manifest: {message}"),
            Self::Shards => write!(
                f,
                "the shards of the manifest are not numbered 0, 1, 2, ..."
            ),
            Self::Segments { bytes } => write!(f, "no journal has segments of {bytes} bytes"),
        }
    }
}

impl std::error::Error for ManifestError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_round_trips_through_text() {
        let mut manifest = Manifest::new(NodeId(1), "abc".into(), &[7, 8, u64::MAX >> 1]);
        let text = manifest.to_text();
        assert!(!text.contains("clock_accepted"), "{text}");
        assert!(!text.contains("segment_bytes"), "{text}");
        assert_eq!(Manifest::from_text(&text).as_ref(), Ok(&manifest));

        manifest.clock_accepted = Some(WallMs(1_790_000_000_000));
        manifest.segment_bytes = 16 << 20;
        assert_eq!(Manifest::from_text(&manifest.to_text()), Ok(manifest));
    }

    #[test]
    fn a_newer_format_is_named_and_a_gap_in_the_shards_refused() {
        let mut manifest = Manifest::new(NodeId(1), "abc".into(), &[7]);
        manifest.format = 9;
        assert_eq!(
            Manifest::from_text(&manifest.to_text()),
            Err(ManifestError::Newer { found: 9 })
        );

        manifest.format = FORMAT;
        manifest.shards[0].id = ShardId(1);
        assert_eq!(
            Manifest::from_text(&manifest.to_text()),
            Err(ManifestError::Shards)
        );
        manifest.shards[0].id = ShardId(0);
        manifest.segment_bytes = 5_000_000;
        assert_eq!(
            Manifest::from_text(&manifest.to_text()),
            Err(ManifestError::Segments { bytes: 5_000_000 })
        );
        assert!(matches!(
            Manifest::from_text("{]"),
            Err(ManifestError::Unreadable(_))
        ));
    }
}
