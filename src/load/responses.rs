//! In-place parsers for Produce and Fetch responses. These are the hot path, and full decoding
//! would cost the generator more than sending does.

use super::LoadError;
use super::batch::{HEAD_BYTES, LENGTH_AT};
use super::encoding::Encoding;
use super::reader::Reader;
use super::route::{GlobalPartition, Numbering};
use super::sink::{Sink, is_compressed};

/// Enough bytes to cover the framing and stamp of a batch's first record.
const FIRST_RECORD_BYTES: usize = 64;

/// A cursor over one response frame, which never reads past the frame's end.
pub struct Frame<'a> {
    reader: &'a mut Reader,
    encoding: Encoding,
    left: usize,
}

/// One partition's result in a Produce response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Produced {
    pub partition: u32,
    pub code: i16,
    pub base_offset: i64,
}

/// How much of each fetched batch is passed to the sink for verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The header and first stamp, or the whole batch if it is sampled or compressed.
    Head,
    /// The whole batch.
    Whole,
}

impl<'a> Frame<'a> {
    /// Reads a frame's length prefix. Consumes nothing on a timeout, so the call can be retried.
    pub fn begin(reader: &'a mut Reader, encoding: Encoding) -> std::io::Result<Self> {
        let length = reader.peek(4)?;
        let left = u32::from_be_bytes([length[0], length[1], length[2], length[3]]) as usize;
        reader.take(4);
        Ok(Self {
            reader,
            encoding,
            left,
        })
    }

    pub fn bytes<const N: usize>(&mut self) -> Result<[u8; N], LoadError> {
        if N > self.left {
            return Err(LoadError::Reply("a frame ends within a field"));
        }
        let seen = self
            .reader
            .peek(N)
            .map_err(LoadError::socket("reading a reply"))?;
        let mut bytes = [0; N];
        bytes.copy_from_slice(seen);
        self.reader.take(N);
        self.left -= N;
        Ok(bytes)
    }

    fn skip(&mut self, count: usize) -> Result<(), LoadError> {
        if count > self.left {
            return Err(LoadError::Reply("a frame ends within a field"));
        }
        self.left -= count;
        self.reader
            .skip(count)
            .map_err(LoadError::socket("reading a reply"))
    }

    fn peek(&mut self, count: usize) -> Result<&[u8], LoadError> {
        self.reader
            .peek(count)
            .map_err(LoadError::socket("reading a reply"))
    }

    pub fn i16(&mut self) -> Result<i16, LoadError> {
        self.bytes().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Result<i32, LoadError> {
        self.bytes().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Result<i64, LoadError> {
        self.bytes().map(i64::from_be_bytes)
    }

    fn uvarint(&mut self) -> Result<usize, LoadError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.bytes::<1>()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(LoadError::Reply("a length of more than five bytes"))
    }

    /// Reads the length of an array or of a records field, treating null as empty.
    fn length(&mut self) -> Result<usize, LoadError> {
        match self.encoding {
            Encoding::Flexible => Ok(self.uvarint()?.saturating_sub(1)),
            Encoding::Plain => Ok(self.i32()?.max(0) as usize),
        }
    }

    fn text_length(&mut self) -> Result<usize, LoadError> {
        match self.encoding {
            Encoding::Flexible => self.length(),
            Encoding::Plain => Ok(self.i16()?.max(0) as usize),
        }
    }

    /// Reads a topic name and returns its index in the plan.
    fn topic(&mut self, numbering: Numbering) -> Result<u32, LoadError> {
        let length = self.text_length()?;
        if length > self.left {
            return Err(LoadError::Reply("a name that is longer than its frame"));
        }
        let topic = numbering.topic_named(self.peek(length)?);
        self.skip(length)?;
        Ok(topic)
    }

    fn skip_text(&mut self) -> Result<(), LoadError> {
        let length = self.text_length()?;
        self.skip(length)
    }

    pub fn skip_tags(&mut self) -> Result<(), LoadError> {
        if self.encoding == Encoding::Plain {
            return Ok(());
        }
        for _ in 0..self.uvarint()? {
            self.uvarint()?;
            let length = self.uvarint()?;
            self.skip(length)?;
        }
        Ok(())
    }

    /// Skips the rest of the frame.
    pub fn end(mut self) -> Result<(), LoadError> {
        self.skip(self.left)
    }

    /// Parses a Produce response, calling `each` per partition. Returns the correlation id.
    pub fn produced(
        mut self,
        numbering: Numbering,
        mut each: impl FnMut(Produced),
    ) -> Result<i32, LoadError> {
        let correlation_id = self.i32()?;
        self.skip_tags()?;
        for _ in 0..self.length()? {
            let topic = self.topic(numbering)?;
            for _ in 0..self.length()? {
                let partition = numbering.global(topic, self.i32()? as u32);
                let code = self.i16()?;
                let base_offset = self.i64()?;
                // Log append time and log start offset.
                self.skip(16)?;
                self.skip_record_errors()?;
                self.skip_tags()?;
                each(Produced {
                    partition,
                    code,
                    base_offset,
                });
            }
            self.skip_tags()?;
        }
        self.end()?;
        Ok(correlation_id)
    }

    /// Skips the record errors and the error message (KIP-467).
    fn skip_record_errors(&mut self) -> Result<(), LoadError> {
        if self.encoding == Encoding::Plain {
            return Ok(());
        }
        for _ in 0..self.length()? {
            self.skip(4)?;
            self.skip_text()?;
            self.skip_tags()?;
        }
        self.skip_text()
    }

    /// Parses a Fetch response into `sink`. Returns the top-level error code and the session id.
    pub fn fetched(
        mut self,
        numbering: Numbering,
        depth: Depth,
        sink: &mut Sink<'_>,
    ) -> Result<(i16, i32), LoadError> {
        // Correlation id.
        self.i32()?;
        self.skip_tags()?;
        // Throttle time.
        self.i32()?;
        let code = self.i16()?;
        let session = self.i32()?;
        for _ in 0..self.length()? {
            let topic = self.topic(numbering)?;
            for _ in 0..self.length()? {
                let partition = numbering.global(topic, self.i32()? as u32);
                self.fetched_partition(partition, depth, sink)?;
            }
            self.skip_tags()?;
        }
        self.end()?;
        Ok((code, session))
    }

    fn fetched_partition(
        &mut self,
        partition: GlobalPartition,
        depth: Depth,
        sink: &mut Sink<'_>,
    ) -> Result<(), LoadError> {
        let code = self.i16()?;
        let (high_watermark, last_stable) = (self.i64()?, self.i64()?);
        sink.has_open_transaction |= (0..high_watermark).contains(&last_stable);
        // Log start offset.
        self.skip(8)?;
        let mut aborted = Vec::new();
        for _ in 0..self.length()? {
            let producer = self.i64()?;
            aborted.push((self.i64()?, producer));
            self.skip_tags()?;
        }
        sink.aborted.begin(aborted);
        // Preferred read replica.
        self.i32()?;
        let records = self.length()?;
        if code != 0 {
            sink.refused = Some(code);
        }
        self.batches(partition, records, depth, sink)?;
        self.skip_tags()
    }

    fn batches(
        &mut self,
        partition: u32,
        records: usize,
        depth: Depth,
        sink: &mut Sink<'_>,
    ) -> Result<(), LoadError> {
        if records > self.left {
            return Err(LoadError::Reply("records that are longer than their frame"));
        }
        let mut left = records;
        while left > HEAD_BYTES {
            let head = self.peek(HEAD_BYTES)?;
            let is_plain = !is_compressed(head);
            let length = &head[LENGTH_AT..];
            let length = u32::from_be_bytes([length[0], length[1], length[2], length[3]]);
            let total = length as usize + LENGTH_AT + 4;
            if total < HEAD_BYTES {
                return Err(LoadError::Reply("a batch that is shorter than its header"));
            }
            if total > left {
                // The last batch may be truncated at the fetch's byte limit.
                break;
            }
            let shown = match depth {
                Depth::Head if is_plain && !sink.is_sample() => {
                    total.min(HEAD_BYTES + FIRST_RECORD_BYTES)
                }
                Depth::Head | Depth::Whole => total,
            };
            sink.batch(partition, total, self.peek(shown)?);
            self.skip(total)?;
            left -= total;
        }
        self.skip(left)
    }
}
