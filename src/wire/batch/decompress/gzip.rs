//! Decodes gzip (RFC 1952).

use std::io::{self, BufReader, Read};

use bytes::buf::Reader;
use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;

use super::invalid_data;

/// The maximum input per read. Gzip yields output every few hundred bytes, and skipping empty
/// blocks costs a microsecond per two bytes.
const INPUT_BYTES_MAX: usize = 8 << 10;
const INPUT_BUFFER_BYTES: usize = 4 << 10;

/// A decoder for concatenated gzip members.
pub(super) struct Gzip(MultiGzDecoder<BufReader<Metered>>);

impl Gzip {
    pub fn new(body: Bytes) -> Gzip {
        let input = Metered {
            rest: body.reader(),
            taken: 0,
        };
        let input = BufReader::with_capacity(INPUT_BUFFER_BYTES, input);
        Gzip(MultiGzDecoder::new(input))
    }
}

impl Read for Gzip {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.0.get_mut().get_mut().taken = 0;
        self.0.read(out)
    }
}

/// A reader that fails after `INPUT_BYTES_MAX`, until `taken` is reset.
struct Metered {
    rest: Reader<Bytes>,
    taken: usize,
}

impl Read for Metered {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.taken >= INPUT_BYTES_MAX {
            return Err(invalid_data());
        }
        let read = self.rest.read(out)?;
        self.taken = self.taken.saturating_add(read);
        Ok(read)
    }
}
