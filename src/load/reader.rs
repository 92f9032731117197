//! Reads responses from a socket with few large reads, for parsing in place.

use std::io::{self, ErrorKind, Read};

use super::LoadError;
use thalweg_client::Stream;

/// A buffered socket reader. Buffered bytes survive a timeout.
pub struct Reader {
    stream: Stream,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Reader {
    /// Creates a reader on a clone of `stream`, leaving the original for writing.
    pub fn of(stream: &Stream, capacity: usize) -> Result<Self, LoadError> {
        let clone = stream.try_clone();
        let clone = clone.map_err(LoadError::socket("sharing a socket"))?;
        Ok(Self::new(clone, capacity))
    }

    pub fn new(stream: Stream, capacity: usize) -> Self {
        Self {
            stream,
            buffer: vec![0; capacity],
            start: 0,
            end: 0,
        }
    }

    /// Waits for the next `count` bytes and returns them without consuming them.
    // Inlined: a response has some twenty fields, and this call dominates the cost of parsing it.
    #[inline]
    pub fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        if self.end - self.start < count {
            self.receive_all(count)?;
        }
        Ok(&self.buffer[self.start..self.start + count])
    }

    /// Consumes `count` bytes that `peek` has returned.
    #[inline]
    pub fn take(&mut self, count: usize) {
        self.start += count;
        if self.start == self.end {
            self.start = 0;
            self.end = 0;
        }
    }

    /// Discards the next `count` bytes, waiting for them if needed.
    pub fn skip(&mut self, count: usize) -> io::Result<()> {
        let mut left = count;
        loop {
            let now = left.min(self.end - self.start);
            self.take(now);
            left -= now;
            if left == 0 {
                return Ok(());
            }
            self.receive()?;
        }
    }

    /// Returns true if a complete frame is buffered.
    pub fn has_frame(&self) -> bool {
        let here = &self.buffer[self.start..self.end];
        here.first_chunk::<4>()
            .is_some_and(|length| here.len() - 4 >= u32::from_be_bytes(*length) as usize)
    }

    /// Reads once from a non-blocking socket. Returns true if more data may be available.
    pub fn receive_once(&mut self) -> io::Result<bool> {
        if self.end == self.buffer.len() {
            // Reserve one extra byte, so that the buffer grows if a single frame fills it.
            self.reserve(self.end - self.start + 1);
        }
        let before = self.end;
        while self.end == before {
            self.receive()?;
        }
        Ok(self.end == self.buffer.len() || self.stream.has_more())
    }

    /// Compacts or grows the buffer so that it can hold `count` bytes from the read position.
    fn reserve(&mut self, count: usize) {
        if self.start + count > self.buffer.len() {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
            if count > self.buffer.len() {
                self.buffer.resize(count.next_power_of_two(), 0);
            }
        }
    }

    /// Reads until at least `count` bytes are buffered.
    #[cold]
    fn receive_all(&mut self, count: usize) -> io::Result<()> {
        self.reserve(count);
        while self.end - self.start < count {
            self.receive()?;
        }
        Ok(())
    }

    fn receive(&mut self) -> io::Result<()> {
        match self.stream.read(&mut self.buffer[self.end..]) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                self.end += count;
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(error),
        }
    }
}
