//! The frame writer of the specialized encoders for Produce, Fetch and ShareFetch responses.

use bytes::{BufMut, Bytes, BytesMut};

use super::{ErrorCode, ReplyTo, WireError, reply};

/// The size below which copying a record buffer is cheaper than sending it as a separate slice.
pub(super) const COPY_BELOW_BYTES: usize = 4 << 10;

/// A frame writer that shares large record buffers instead of copying them.
pub(super) struct Writer {
    pub(super) version: i16,
    pub(super) flexible: bool,
    /// All bytes of the frame except the shared record buffers.
    pub(super) buffer: BytesMut,
    /// The shared record buffers, each with its position in `buffer`.
    shared: Vec<(usize, Bytes)>,
    /// The total size of the shared record buffers.
    shared_bytes: usize,
}

impl Writer {
    /// Starts a frame with a length placeholder and the header. `bytes` estimates the bytes to be
    /// copied.
    #[inline]
    pub(super) fn new(to: ReplyTo, bytes: usize) -> Self {
        Self::with_buffer(to, BytesMut::with_capacity(bytes))
    }

    /// Like `new`, in a buffer whose contents are discarded.
    #[inline]
    pub(super) fn with_buffer(to: ReplyTo, mut buffer: BytesMut) -> Self {
        buffer.clear();
        buffer.put_i32(0);
        to.write_header(&mut buffer);
        Self {
            version: to.version,
            flexible: to.is_flexible(),
            buffer,
            shared: Vec::new(),
            shared_bytes: 0,
        }
    }

    pub(super) fn records(&mut self, pieces: Vec<Bytes>) -> Result<(), WireError> {
        let total = pieces
            .iter()
            .fold(0usize, |sum, piece| sum.saturating_add(piece.len()));
        self.length(total)?;
        for piece in pieces {
            if piece.len() < COPY_BELOW_BYTES {
                self.buffer.put_slice(&piece);
                continue;
            }
            self.shared_bytes = self.shared_bytes.saturating_add(piece.len());
            self.shared.push((self.buffer.len(), piece));
        }
        Ok(())
    }

    /// Writes the first four fields of a partition's result, with one check of the capacity.
    #[inline(always)]
    pub(super) fn partition_head(&mut self, index: i32, error: ErrorCode, numbers: [i64; 2]) {
        let mut head = [0; 22];
        let mut rest = head.as_mut_slice();
        rest.put_i32(index);
        rest.put_i16(error.code());
        rest.put_i64(numbers[0]);
        rest.put_i64(numbers[1]);
        self.buffer.extend_from_slice(&head);
    }

    /// Writes a nullable string.
    #[inline(always)]
    pub(super) fn text(&mut self, text: Option<&str>) -> Result<(), WireError> {
        match (text, self.flexible) {
            (Some(text), true) => self.length(text.len())?,
            (Some(text), false) => {
                let length = i16::try_from(text.len()).map_err(|_| WireError::Unencodable)?;
                self.buffer.put_i16(length);
            }
            (None, true) => self.buffer.put_u8(0),
            (None, false) => self.buffer.put_i16(-1),
        }
        if let Some(text) = text {
            self.buffer.put_slice(text.as_bytes());
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn length(&mut self, length: usize) -> Result<(), WireError> {
        reply::put_length(&mut self.buffer, self.flexible, length)
    }

    #[inline]
    pub(super) fn no_tags(&mut self) {
        if self.flexible {
            self.buffer.put_u8(0);
        }
    }

    pub(super) fn finish(mut self) -> Result<Vec<Bytes>, WireError> {
        let total = self.buffer.len().saturating_add(self.shared_bytes);
        reply::set_frame_length(&mut self.buffer, total)?;

        let mut buffer = self.buffer.freeze();
        let mut start = 0usize;
        let mut slices = Vec::with_capacity(self.shared.len().saturating_mul(2).saturating_add(1));
        for (position, piece) in self.shared {
            if position > start {
                slices.push(buffer.split_to(position.saturating_sub(start)));
                start = position;
            }
            slices.push(piece);
        }
        if !buffer.is_empty() {
            slices.push(buffer);
        }
        Ok(slices)
    }
}
