//! The windowed keys of Kafka Streams: a key, followed by times in big-endian milliseconds.

use std::ops::Range;

use jiff::SignedDuration;

use crate::error::DataError;
use crate::schema::Decoded;
use crate::time::TimeKind;

/// The years 2001 to 2096. Other bytes after a key are hardly a window.
const USUAL_MILLIS: Range<i64> = 1_000_000_000_000..4_000_000_000_000;

/// The length of each suffix, and the positions of the window's start and end in it: for a time
/// window, for one in a changelog, which adds a sequence number, and for a session.
const SUFFIXES: [(usize, usize, Option<usize>); 3] =
    [(8, 0, None), (12, 0, None), (16, 8, Some(0))];

/// Decodes `data` as a key and its window, if it fits.
pub fn decode(
    data: &[u8],
    decode_key: impl Fn(&[u8]) -> Result<Decoded, DataError>,
) -> Option<Decoded> {
    SUFFIXES.into_iter().find_map(|(length, start, end)| {
        let (key, suffix) = data.split_at(data.len().checked_sub(length)?);
        let time = |at: usize| {
            let millis = i64::from_be_bytes(*suffix[at..].first_chunk()?);
            let since = USUAL_MILLIS
                .contains(&millis)
                .then(|| SignedDuration::from_millis(millis));
            TimeKind::Timestamp.format(since?)
        };
        let mut window = format!("\"window_start\":\"{}\"", time(start)?);
        if let Some(end) = end {
            window += &format!(",\"window_end\":\"{}\"", time(end)?);
        }
        let key = decode_key(key).ok().filter(|it| !it.is_cut)?;
        Some(Decoded {
            text: format!("{{\"key\":{},{window}}}", key.text),
            is_guess: true,
            ..key
        })
    })
}
