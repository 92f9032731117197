//! Versions that differ little from the one before. A request is converted to that version, and its
//! response back, so that the guard and the handlers know one layout less.
//!
//! | version | what is new |
//! |---|---|
//! | ListOffsets 11 | one more special timestamp |
//! | ApiVersions 5 | the broker and the cluster that the client expects (KIP-1242) |
//! | OffsetCommit 10, OffsetFetch 10, TxnOffsetCommit 6 | topic ids instead of names |
//! | WriteTxnMarkers 2 | the transaction version, which only Kafka's coordinators set |
//! | DescribeLogDirs 5 | whether a directory is cordoned: none is |
//! | DeleteGroups 3 | an error message, which Kafka sets only if a plug-in fails |
//! | AddRaftVoter 1 | whether to respond only after the commit, as the broker always does |

mod fields;

use bytes::{BufMut, Bytes, BytesMut};

use super::cursor::{Cursor, ReadError};
use super::guard::{self, GuardError};
use super::{ApiKey, WireError, reply, versions};
use fields::{Converter, Direction, Field};
pub use fields::{id_as_name, id_in_name};

/// The `node_id` of a client that expects no particular broker.
const NO_NODE: i32 = -1;

/// Returns whether this API version is served by conversion to the previous version.
pub fn is_served(key: i16, version: i16) -> bool {
    versions::find(key)
        .is_some_and(|api| version > api.accepted.max && api.advertised.contains(version))
}

/// A request converted to the previous version, with the broker that the client expects.
#[derive(Debug, PartialEq, Eq)]
pub struct Earlier {
    pub frame: Bytes,
    pub meant: Meant,
}

/// The broker that a client expects to be connected to (KIP-1242).
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Meant {
    #[default]
    Any,
    One {
        cluster_id: Bytes,
        node_id: i32,
    },
    /// Only one of the cluster id and the node id is set, which is invalid.
    Half,
}

/// Converts a whole frame (without its length prefix) for which `is_served` holds.
pub fn earlier(frame: &Bytes) -> Result<Earlier, WireError> {
    let mut at = Cursor::new(frame);
    let short = |_: ReadError| WireError::HeaderTooShort;
    let key = at.i16().map_err(short)?;
    let version = at.i16().map_err(short)?;
    let api = versions::find(key).ok_or(WireError::UnknownApi { key })?;
    let mut out = BytesMut::with_capacity(frame.len());
    out.put_i16(key);
    out.put_i16(version.saturating_sub(1));
    let meant = convert_request(api.key, frame, &mut at, &mut out).map_err(WireError::Malformed)?;
    let frame = out.freeze();
    Ok(Earlier { frame, meant })
}

/// Converts the response to a request that `earlier` has converted. `pieces` are a whole frame with
/// its length prefix.
pub fn response(api: ApiKey, pieces: Vec<Bytes>) -> Result<Vec<Bytes>, WireError> {
    let changed = fields::changes(api).response;
    if changed.is_empty() {
        return Ok(pieces);
    }
    let frame = pieces.concat();
    let (mut at, mut out) = (Cursor::new(&frame), BytesMut::with_capacity(frame.len()));
    let mut converter = Converter::new(&mut at, &mut out, Direction::ToNewer);
    // The length, the correlation id, and the header's empty tagged fields.
    (converter.fields(&[Field::Fixed(9)]))
        .and_then(|()| converter.fields(changed))
        .and_then(|()| converter.copy_rest())
        .map_err(|_| WireError::Unencodable)?;
    Ok(vec![reply::finish(out)?])
}

/// Copies all that follows the version in the header.
fn convert_request(
    api: ApiKey,
    frame: &Bytes,
    at: &mut Cursor<'_>,
    out: &mut BytesMut,
) -> Result<Meant, GuardError> {
    let mut converter = Converter::new(at, out, Direction::ToOlder);
    converter.copy(|at| {
        at.i32()?;
        guard::nullable_text(at)?;
        guard::skip_tags(at)
    })?;
    converter.fields(fields::changes(api).request)?;
    let meant = match api {
        ApiKey::ApiVersions => take_meant(frame, at)?,
        _ => Meant::Any,
    };
    out.put_slice(at.take(at.remaining())?);
    Ok(meant)
}

/// Reads the fields that ApiVersions 5 has added.
fn take_meant(frame: &Bytes, at: &mut Cursor<'_>) -> Result<Meant, GuardError> {
    let cluster_id = compact(at)?;
    let node_id = at.i32()?;
    Ok(match (cluster_id, node_id) {
        (None, NO_NODE) => Meant::Any,
        (None, _) | (Some(_), NO_NODE) => Meant::Half,
        (Some(id), node_id) => Meant::One {
            cluster_id: frame.slice_ref(id),
            node_id,
        },
    })
}

/// Reads a compact nullable string, whose length prefix is the length plus one, or 0 for null.
fn compact<'a>(at: &mut Cursor<'a>) -> Result<Option<&'a [u8]>, GuardError> {
    match at.uvarint()?.checked_sub(1) {
        Some(length) => Ok(Some(at.take(length as usize)?)),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Client "me", an unknown tagged field, software "a" of version "1".
    const REQUEST: &[u8] = b"\0\0\0\x09\0\x02me\x01\x07\x01x\x02a\x021";

    fn api_versions(meant: &[u8]) -> Result<Earlier, WireError> {
        let frame = [&b"\0\x12\0\x05"[..], REQUEST, meant, b"\0"].concat();
        earlier(&Bytes::from(frame))
    }

    #[test]
    fn converted_versions_are_advertised_and_follow_the_last_decoded_one() {
        let all = (0..128).flat_map(|key| (0..32).map(move |version| (key, version)));
        let served: Vec<_> = all.filter(|(key, at)| is_served(*key, *at)).collect();

        let offsets = [(2, 11), (8, 10), (9, 10)];
        let others = [(18, 5), (27, 2), (28, 6), (35, 5), (42, 3), (80, 1)];
        assert_eq!(served, [&offsets[..], &others].concat());
        for (key, version) in served {
            let api = versions::find(key).expect("it is decoded");
            assert_eq!(api.accepted.max, version - 1);
            assert_eq!(api.advertised.max, version);
        }
    }

    #[test]
    fn a_request_is_the_same_in_the_version_before() {
        let converted = earlier(&Bytes::from_static(b"\0\x02\0\x0b\0\0\0\x09\0\0\0rest")).unwrap();

        assert_eq!(&converted.frame[..], b"\0\x02\0\x0a\0\0\0\x09\0\0\0rest");
        assert_eq!(converted.meant, Meant::Any);
    }

    #[test]
    fn the_expected_broker_is_extracted_from_api_versions() {
        let cluster_id = Bytes::from_static(b"abc");
        let one = Meant::One {
            cluster_id,
            node_id: 7,
        };
        for (encoded, meant) in [
            (&b"\0\xff\xff\xff\xff"[..], Meant::Any),
            (b"\x04abc\0\0\0\x07", one),
            (b"\0\0\0\0\x07", Meant::Half),
            (b"\x04abc\xff\xff\xff\xff", Meant::Half),
        ] {
            let converted = api_versions(encoded).unwrap();

            assert_eq!(converted.meant, meant, "{encoded:?}");
            assert_eq!(
                converted.frame,
                [&b"\0\x12\0\x04"[..], REQUEST, b"\0"].concat()
            );
        }
    }

    #[test]
    fn a_truncated_request_is_rejected() {
        let whole = [&b"\0\x12\0\x05"[..], REQUEST, b"\x04abc\0\0\0\x07"].concat();
        for end in 0..whole.len() {
            let truncated = Bytes::copy_from_slice(&whole[..end]);

            assert!(earlier(&truncated).is_err(), "{end}");
        }
    }

    /// OffsetFetch 10 of group "g" with `topics`, which begin with their count.
    fn offset_fetch(topics: &[u8]) -> Result<Earlier, WireError> {
        let start = b"\0\x09\0\x0a\0\0\0\x01\xff\xff\0\x02\x02g\0\xff\xff\xff\xff";
        earlier(&[&start[..], topics, b"\0\x01\0"].concat().into())
    }

    #[test]
    fn a_topic_id_becomes_a_name_and_tagged_fields_stay() {
        let rest = b"\x02\0\0\0\x07\x01\x05\x02xy";

        let converted = offset_fetch(&[&b"\x02"[..], &[0xab; 16], rest].concat()).unwrap();

        let expected = [&b"\x02\x21"[..], &b"ab".repeat(16), rest, b"\0\x01\0"].concat();
        assert!(
            converted.frame.ends_with(&expected),
            "{:?}",
            converted.frame
        );
    }

    #[test]
    fn claimed_lengths_and_endless_lists_are_refused() {
        let topic = [&[1; 16][..], b"\x01\0"].concat();
        let endless = topic.repeat(guard::ELEMENTS_MAX as usize);
        for (topics, error) in [
            (&topic, GuardError::Truncated),
            (&endless, GuardError::TooManyElements),
        ] {
            let refused = offset_fetch(&[&b"\xff\xff\xff\xff\x0f"[..], topics].concat());

            assert_eq!(refused, Err(WireError::Malformed(error)));
        }
    }

    #[test]
    fn random_bytes_never_panic_and_grow_at_most_threefold() {
        let mut random = thalweg_base::random::Random::with_seed(1);
        let all = (0..128).flat_map(|key| (0..32).map(move |version| (key, version)));
        for (key, version) in all.filter(|(key, at)| is_served(*key, *at)) {
            for _ in 0..2_000 {
                let mut frame = vec![0, key as u8, 0, version as u8, 0, 0, 0, 1, 0, 0, 0];
                frame.extend((0..random.below(120)).map(|_| random.below(4) as u8));

                let converted = earlier(&frame.clone().into());

                assert!(converted.map_or(0, |it| it.frame.len()) <= 3 * frame.len());
            }
        }
    }

    #[test]
    fn a_response_gets_its_new_field_and_its_new_length() {
        let older = b"\0\0\0\x10\0\0\0\x01\0\0\0\0\0\x02\x02g\0\x45\0\0";

        let newer = response(ApiKey::DeleteGroups, vec![Bytes::from_static(older)]).unwrap();

        let expected = b"\0\0\0\x11\0\0\0\x01\0\0\0\0\0\x02\x02g\0\x45\0\0\0";
        assert_eq!(newer.concat(), expected);
    }
}
