//! The keys of objects. A listing is a partition's only index, so a key has all that is needed to
//! find a record and to apply retention.
//!
//! ```text
//! identity/NAME
//! TIER_ID/PARTITION/FIRST-END-GENERATION-EPOCH-TIME-TRAILING.log
//! TIER_ID/PARTITION/END-GENERATION-EPOCH.start
//! ```

use thalweg_log::{LeaderEpoch, Offset, TierId};

/// The precedence of an object over others that cover the same offsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Rank {
    /// One more than the highest generation that the writer has listed. Unlike a leader epoch, it
    /// also increases after the metadata is restored from a backup.
    pub generation: u32,
    pub epoch: LeaderEpoch,
}

/// An object with the records of `first..end`. Its first batch may begin below `first`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct DataObject {
    pub first: Offset,
    pub end: Offset,
    pub rank: Rank,
    /// The largest timestamp, or 0 if the object has no batch.
    pub time_max: i64,
    /// The last offsets that hold nothing for consumers, such as transaction markers. They do not
    /// count as lag.
    pub trailing: u32,
    /// The size of the object, with its footer. It comes from the listing.
    pub bytes: u32,
}

/// An object which says that all offsets below `end` are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct StartMarker {
    pub end: Offset,
    pub rank: Rank,
}

/// An object of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Object {
    Data(DataObject),
    Marker(StartMarker),
}

impl Rank {
    /// The rank of a marker that a leader has inferred from an empty listing. It outranks nothing.
    pub(super) const INFERRED: Self = Self {
        generation: 0,
        epoch: LeaderEpoch(0),
    };
}

/// Returns the key of the object by which a cluster recognises its bucket.
pub fn identity_key(name: TierId) -> String {
    format!("identity/{name}")
}

/// Returns the prefix of a partition's objects.
pub fn partition_prefix(id: TierId, partition: u32) -> String {
    format!("{id}/{partition}")
}

impl Object {
    /// Parses a listed key. Returns the tier id, the partition and the object, or `None` if no
    /// broker would have written the key.
    pub fn parse(key: &str, bytes: u64) -> Option<(TierId, u32, Self)> {
        let (id, rest) = key.split_once('/')?;
        let (partition, name) = rest.split_once('/')?;
        let (id, partition) = (TierId::parse(id)?, partition.parse().ok()?);
        let (fields, kind) = name.split_once('.')?;
        let fields: Option<Vec<i64>> = fields.split('-').map(|it| it.parse().ok()).collect();
        let rank = |generation, epoch| {
            Some(Rank {
                generation: u32::try_from(generation).ok()?,
                epoch: LeaderEpoch(i32::try_from(epoch).ok()?),
            })
        };
        let object = match (kind, &fields?[..]) {
            ("log", &[first, end, generation, epoch, time, trailing]) if first < end => {
                Self::Data(DataObject {
                    first: Offset(first),
                    end: Offset(end),
                    rank: rank(generation, epoch)?,
                    time_max: time,
                    trailing: u32::try_from(trailing).ok()?,
                    bytes: u32::try_from(bytes).ok()?,
                })
            }
            ("start", &[end, generation, epoch]) => Self::Marker(StartMarker {
                end: Offset(end),
                rank: rank(generation, epoch)?,
            }),
            _ => return None,
        };
        let is_canonical = object.key(&partition_prefix(id, partition)) == key;
        is_canonical.then_some((id, partition, object))
    }

    /// Returns the key of this object in the partition with `prefix`. Offsets have 20 digits, as in
    /// the names of Kafka's segments, so that listings are in their order.
    pub fn key(&self, prefix: &str) -> String {
        let (end, Rank { generation, epoch }) = (self.end().0, self.rank());
        let common = format!("{end:020}-{generation}-{}", epoch.0);
        match self {
            Self::Data(data) => {
                let (first, time, trailing) = (data.first.0, data.time_max, data.trailing);
                format!("{prefix}/{first:020}-{common}-{time}-{trailing}.log")
            }
            Self::Marker(_) => format!("{prefix}/{common}.start"),
        }
    }

    pub fn end(&self) -> Offset {
        match self {
            Self::Data(data) => data.end,
            Self::Marker(marker) => marker.end,
        }
    }

    pub(super) fn is_inferred(&self) -> bool {
        matches!(self, Self::Marker(marker) if marker.rank == Rank::INFERRED)
    }

    pub fn rank(&self) -> Rank {
        match self {
            Self::Data(data) => data.rank,
            Self::Marker(marker) => marker.rank,
        }
    }
}
