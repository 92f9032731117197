//! The names that keep a node out of a cluster whose metadata has another history. It would delete
//! the records of all topics and replicas that this metadata does not know.
//!
//! The id of a recovered cluster says how far the first survivor's metadata reached. A further
//! survivor is stopped while the operator decides that it joins, so the new id is all that it can
//! compare its metadata with.

/// URL-safe base64, as in Kafka's cluster ids.
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// The digits of an id's parts: a checksum, the term, the version, and a random number. Together
/// they are as many as in any other id.
const WIDTHS: [u32; 4] = [4, 5, 7, 6];

/// Separates a cluster id from an incarnation id. No cluster id contains it.
const SEPARATOR: char = ' ';

/// Returns the stored name of a cluster that the process `incarnation` creates. `CLUSTER_ID` gives
/// a node with a new disk the same id again, and the former members must not take it for theirs.
pub fn with_incarnation(cluster_id: &str, incarnation: u64) -> String {
    format!("{cluster_id}{SEPARATOR}{incarnation:016x}")
}

/// Returns the part of a stored name that clients see.
pub(super) fn cluster_id_in(name: &str) -> &str {
    name.split_once(SEPARATOR).map_or(name, |(id, _)| id)
}

/// The end of a node's metadata log, including uncommitted entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetadataEnd {
    /// The Raft term of the last entry, or 0 if the node has lost its Raft log.
    pub term: u64,
    pub version: u64,
}

/// The reason why a survivor must not join a recovered cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinRefusal {
    /// The id is mistyped, or is not from a recovery of this node's cluster.
    UnknownId,
    /// This node has changes that the first survivor, whose metadata ended here, has missed.
    Newer(MetadataEnd),
}

impl MetadataEnd {
    /// Returns a new id for the cluster `from`, which is recovered from this metadata.
    pub fn recovered_id(self, from: &str, random: u64) -> String {
        let [of_sum, widths @ ..] = WIDTHS;
        let parts = [self.term, self.version, random].into_iter().zip(widths);
        let rest: String = parts.map(|(part, width)| encode(part, width)).collect();
        encode(checksum(from, &rest), of_sum) + &rest
    }

    /// Checks that a node with this metadata of the cluster `from` may join the cluster `id`.
    ///
    /// # Errors
    /// The id does not come from `recovered_id` for that cluster, or comes from older metadata.
    pub fn check_join(self, from: &str, id: &str) -> Result<(), JoinRefusal> {
        let first = Self::of_first_survivor(from, id).ok_or(JoinRefusal::UnknownId)?;
        match self.is_newer_than(first) {
            true => Err(JoinRefusal::Newer(first)),
            false => Ok(()),
        }
    }

    /// Returns the end of the metadata from which the cluster `from` was recovered as `id`.
    pub fn of_first_survivor(from: &str, id: &str) -> Option<Self> {
        let mut digits = id.bytes().map(|it| DIGITS.iter().position(|d| *d == it));
        let [_, term, version, random] = WIDTHS.map(|width| {
            let part = digits.by_ref().take(width as usize);
            part.fold(0, |sum, digit| sum * 64 + digit.unwrap_or(0) as u64)
        });
        let first = Self { term, version };
        (first.recovered_id(from, random) == id).then_some(first)
    }

    /// Compares logs as Raft does: a longer one of an older term may lack committed changes.
    fn is_newer_than(self, other: Self) -> bool {
        if self.term == 0 || other.term == 0 {
            return self.version > other.version;
        }
        (self.term, self.version) > (other.term, other.version)
    }
}

impl std::fmt::Display for MetadataEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "term {}, version {}", self.term, self.version)
    }
}

/// Returns the lowest `width` digits of a number.
fn encode(number: u64, width: u32) -> String {
    let digit = |index| char::from(DIGITS[(number >> (6 * index)) as usize % 64]);
    (0..width).rev().map(digit).collect()
}

/// Returns 23 bits, so that no id begins with a hyphen.
fn checksum(from: &str, rest: &str) -> u64 {
    stable_hash(from.bytes().chain(rest.bytes())) % (1 << 23)
}

/// FNV-1a, folded so that its low bits depend on all of the input. Cluster ids and the epochs of
/// `history` store its results, so the function must never change.
pub(super) fn stable_hash(bytes: impl Iterator<Item = u8>) -> u64 {
    let step = |sum: u64, byte| (sum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let sum = bytes.fold(0xcbf2_9ce4_8422_2325, step);
    sum ^ (sum >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end((term, version): (u64, u64)) -> MetadataEnd {
        MetadataEnd { term, version }
    }

    fn may_join(first: (u64, u64), second: (u64, u64)) -> bool {
        let id = end(first).recovered_id("old", u64::MAX);
        let checked = end(second).check_join("old", &id);
        assert_ne!(checked, Err(JoinRefusal::UnknownId));
        checked.is_ok()
    }

    #[test]
    fn a_survivor_joins_only_one_whose_log_is_at_least_as_new() {
        assert!(may_join((3, 70), (3, 70)));
        assert!(may_join((3, 5_000_000_000), (3, 4_999_999_999)));
        assert!(!may_join((3, 70), (3, 71)));
        assert!(!may_join((3, 90), (4, 71)), "the longer log is stale");
        assert!(may_join((4, 71), (3, 90)));
    }

    #[test]
    fn only_versions_are_compared_if_a_raft_log_is_lost() {
        assert!(may_join((0, 71), (3, 70)));
        assert!(!may_join((3, 70), (0, 71)));
    }

    #[test]
    fn an_id_that_is_mistyped_or_of_another_cluster_is_refused() {
        let id = end((3, 70)).recovered_id("old", 7);
        let check = |from, id: &str| end((1, 1)).check_join(from, id);

        assert_eq!((id.len(), check("old", &id)), (22, Ok(())));
        assert_eq!(check("other", &id), Err(JoinRefusal::UnknownId));
        for at in 0..id.len() {
            let mistyped = format!("{}-{}", &id[..at], &id[at + 1..]);
            for wrong in [&mistyped, &id[..at], "é"] {
                assert_eq!(check("old", wrong), Err(JoinRefusal::UnknownId), "{wrong}");
            }
        }
    }
}
