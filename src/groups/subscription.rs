//! Parsing of subscribed topics from `ConsumerProtocolSubscription` metadata.
//!
//! Every version starts with the version and the topics. `consumer::classic_codec` parses the rest.

#![cfg_attr(
    not(test),
    deny(
        clippy::indexing_slicing,
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::arithmetic_side_effects
    )
)]

use std::collections::BTreeSet;
use std::sync::Arc;

use super::codec::Reader;

/// Adds the subscribed topics to `into`. Returns false if the metadata is malformed; topics before
/// the error are still added. Public for fuzzing.
pub fn topics(metadata: &[u8], into: &mut BTreeSet<Arc<str>>) -> bool {
    read(&mut Reader::new(metadata), into).is_some()
}

/// Reads a subscription up to the end of its topic list. Returns the version.
pub(super) fn read(at: &mut Reader<'_>, into: &mut BTreeSet<Arc<str>>) -> Option<i16> {
    let version = at.i16()?;
    let count = at.i32()?;
    for _ in 0..count {
        into.insert(at.text()??.into());
    }
    Some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_parsed_and_truncated_metadata_is_rejected() {
        let whole = b"\0\x03\0\0\0\x02\0\x01a\0\x02bb\xff\xff\xff\xff";
        let mut found = BTreeSet::new();

        assert!(topics(whole, &mut found));
        assert_eq!(found, ["a".into(), "bb".into()].into());
        assert!(!topics(&whole[..8], &mut found));
        assert!(!topics(b"", &mut found));
        assert!(!topics(b"\0\0\x7f\xff\xff\xff", &mut found));
    }

    #[test]
    fn corrupt_metadata_never_yields_more_bytes_than_it_contains() {
        let whole = b"\0\x03\0\0\0\x02\0\x01a\0\x02bb\xff\xff\xff\xff";
        let mut random = thalweg_base::random::Random::with_seed(41);
        let mut refused = 0;
        for _ in 0..5_000 {
            let mut corrupt = whole.to_vec();
            for _ in 0..=random.below(3) {
                let at = random.below(corrupt.len() as u64) as usize;
                corrupt[at] = random.below(256) as u8;
            }
            corrupt.truncate(1 + random.below(whole.len() as u64) as usize);
            let mut found = BTreeSet::new();

            refused += usize::from(!topics(&corrupt, &mut found));

            let bytes: usize = found.iter().map(|name| name.len()).sum();
            assert!(bytes <= corrupt.len(), "{found:?} in {corrupt:02x?}");
        }
        assert!((1..5_000).contains(&refused), "{refused} were refused");
    }
}
