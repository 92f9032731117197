//! Frames above `LINK_FRAME_BYTES_MAX`, such as a snapshot of very large metadata, travel as
//! consecutive fragments. A fragment is `kind::FRAGMENT`, a byte that is 1 in the last fragment
//! and 0 in the others, and the next bytes of the frame.

use bytes::Bytes;

use crate::kind::FRAGMENT;
use thalweg_base::limits::LINK_MESSAGE_BYTES_MAX;
use thalweg_base::{ByteCount, limits};

const HEADER_BYTES: usize = 2;

/// A fragment that no correct node sends. Its link is closed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MalformedFragment;

/// Returns the size of the largest unfragmented frame. The simulator sets a small one.
pub(crate) fn frame_bytes_max() -> ByteCount {
    #[cfg(feature = "testing")]
    if let Some(bytes) = crate::testing::Overrides::get().link_frame_bytes_max {
        return bytes;
    }
    limits::LINK_FRAME_BYTES_MAX
}

/// Splits a frame into fragments of at most `bytes_max` bytes, without copying.
pub(crate) fn split(frame: Vec<Bytes>, bytes_max: usize) -> Vec<Vec<Bytes>> {
    assert!(bytes_max > HEADER_BYTES, "fragments of {bytes_max} bytes");
    let header = || vec![Bytes::from_static(&[FRAGMENT, 0])];
    let mut fragments = Vec::new();
    let (mut open, mut free) = (header(), bytes_max - HEADER_BYTES);
    for mut piece in frame {
        while piece.len() > free {
            open.push(piece.split_to(free));
            fragments.push(std::mem::replace(&mut open, header()));
            free = bytes_max - HEADER_BYTES;
        }
        free -= piece.len();
        open.push(piece);
    }
    open[0] = Bytes::from_static(&[FRAGMENT, 1]);
    fragments.push(open);
    fragments
}

/// The fragments that have arrived of one frame.
#[derive(Debug, Default)]
pub(crate) struct Reassembly(Vec<u8>);

impl Reassembly {
    /// Adds a fragment, and returns the frame if that was its last one. Fails if the header is
    /// invalid or the frame exceeds the limit.
    pub fn add(&mut self, fragment: &[u8]) -> Result<Option<Bytes>, MalformedFragment> {
        let Some((&[FRAGMENT, last @ (0 | 1)], bytes)) = fragment.split_first_chunk() else {
            return Err(MalformedFragment);
        };
        if self.0.len() + bytes.len() > LINK_MESSAGE_BYTES_MAX.as_usize() {
            return Err(MalformedFragment);
        }
        self.0.extend_from_slice(bytes);
        Ok((last == 1).then(|| std::mem::take(&mut self.0).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_of_any_length_is_reassembled_from_fragments_within_the_limit() {
        let mut reassembly = Reassembly::default();
        for length in 1..40_u8 {
            let whole = Bytes::from_iter(0..length);
            let cut = usize::from(length / 3);

            let fragments = split(vec![whole.slice(..cut), whole.slice(cut..)], 10);

            let fragments: Vec<Vec<u8>> = fragments.iter().map(|it| it.concat()).collect();
            assert_eq!(fragments.len(), whole.len().div_ceil(8));
            assert!(fragments.iter().all(|it| it.len() <= 10));
            let (last, others) = fragments.split_last().expect("there is one");
            assert!(others.iter().all(|it| reassembly.add(it) == Ok(None)));
            assert_eq!(reassembly.add(last), Ok(Some(whole)));
        }
    }

    #[test]
    fn a_fragment_without_a_valid_header_is_malformed() {
        for fragment in [&[FRAGMENT][..], &[FRAGMENT, 2, 7], &[1, 1, 7]] {
            assert_eq!(Reassembly::default().add(fragment), Err(MalformedFragment));
        }
    }
}
