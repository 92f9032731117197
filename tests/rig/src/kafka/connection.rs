//! A blocking connection with in-order responses.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::batch::{Record, decode_batches};
use super::bytes::{Reader, Writer};

/// The socket timeout, longer than any flush of a healthy broker.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
const REPLY_BYTES_MAX: usize = 256 << 20;
const FETCH_BYTES: i32 = 8 << 20;

#[derive(Debug)]
pub enum Error {
    /// The connection failed. The outcome of in-flight requests is unknown.
    Broken(io::Error),
    /// The broker answered with a Kafka error code.
    Code(i16),
    /// The response was malformed or unexpected, or contained corrupt batches.
    BadResponse(String),
}

impl Error {
    /// Returns whether an error code leaves a batch's outcome unknown: leader not available, not
    /// leader, request timed out, network exception or storage error.
    pub fn is_indeterminate(code: i16) -> bool {
        [5, 6, 7, 13, 56].contains(&code)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken(error) => write!(f, "connection: {error}"),
            Self::Code(code) => write!(f, "Kafka error code {code}"),
            Self::BadResponse(what) => write!(f, "{what}"),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Broken(error)
    }
}

/// The result of fetching from one partition.
pub struct Fetched {
    pub high_watermark: i64,
    pub records: Vec<Record>,
}

pub struct Connection {
    stream: TcpStream,
    topic: String,
    sent: i32,
    answered: i32,
}

impl Connection {
    /// Connects to a broker. All requests on the connection refer to `topic`.
    pub fn open(address: SocketAddr, topic: &str) -> Result<Self, Error> {
        let stream = TcpStream::connect_timeout(&address, IO_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        Ok(Self {
            stream,
            topic: topic.to_string(),
            sent: 0,
            answered: 0,
        })
    }

    /// Creates the topic. Fails with error code 36 if it already exists.
    pub fn create_topic(&mut self, partitions: i32) -> Result<(), Error> {
        self.create_topic_with(partitions, &[])
    }

    pub(crate) fn create_topic_with(
        &mut self,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<(), Error> {
        let mut body = Writer::default();
        body.i32(1).string(&self.topic).i32(partitions).i16(1);
        body.i32(0).i32(configs.len() as i32);
        for (key, value) in configs {
            body.string(key).string(value);
        }
        body.i32(30_000).i8(0);
        let reply = self.call(19, 4, &body.0)?;
        let mut reader = Reader(&reply);
        let code = (|| {
            let (_throttle, _count) = (reader.i32()?, reader.i32()?);
            reader.string()?;
            reader.i16()
        })();
        check_code(code)
    }

    /// Obtains a producer id and epoch.
    pub fn init_producer(&mut self) -> Result<(i64, i16), Error> {
        let mut body = Writer::default();
        body.null_string().i32(60_000);
        let reply = self.call(22, 1, &body.0)?;
        let mut reader = Reader(&reply);
        let _throttle = reader.i32();
        check_code(reader.i16())?;
        reader.i64().zip(reader.i16()).ok_or_else(malformed)
    }

    /// Returns the earliest offset (-2), the latest (-1), or the first at or after `timestamp`.
    pub fn list_offset(&mut self, partition: i32, timestamp: i64) -> Result<i64, Error> {
        let mut body = Writer::default();
        body.i32(-1).i32(1).string(&self.topic);
        body.i32(1).i32(partition).i64(timestamp);
        let reply = self.call(2, 1, &body.0)?;
        let mut reader = Reader(&reply);
        let code = (|| {
            reader.i32()?;
            reader.string()?;
            let (_count, _partition) = (reader.i32()?, reader.i32()?);
            reader.i16()
        })();
        check_code(code)?;
        let _stamp = reader.i64();
        reader.i64().ok_or_else(malformed)
    }

    /// Sends a batch with acks=all. Call `produced` to read the responses in order.
    pub fn produce(&mut self, partition: i32, batch: &[u8]) -> Result<(), Error> {
        let mut body = Writer::default();
        body.null_string().i16(-1).i32(30_000);
        body.i32(1).string(&self.topic).i32(1).i32(partition);
        body.bytes(batch);
        self.send(0, 7, &body.0)
    }

    /// Receives the next Produce response and returns its base offset.
    pub fn produced(&mut self) -> Result<i64, Error> {
        let reply = self.receive()?;
        let mut reader = Reader(&reply);
        let code = (|| {
            reader.i32()?;
            reader.string()?;
            let (_count, _partition) = (reader.i32()?, reader.i32()?);
            reader.i16()
        })();
        check_code(code)?;
        reader.i64().ok_or_else(malformed)
    }

    /// Fetches records from `offset` on, without waiting for new ones.
    pub fn fetch(&mut self, partition: i32, offset: i64) -> Result<Fetched, Error> {
        let mut body = Writer::default();
        body.i32(-1).i32(0).i32(0).i32(FETCH_BYTES).i8(0);
        body.i32(1).string(&self.topic);
        body.i32(1).i32(partition).i64(offset).i32(FETCH_BYTES);
        let reply = self.call(1, 4, &body.0)?;
        let mut reader = Reader(&reply);
        let code = (|| {
            let (_throttle, _count) = (reader.i32()?, reader.i32()?);
            reader.string()?;
            let (_count, _partition) = (reader.i32()?, reader.i32()?);
            reader.i16()
        })();
        check_code(code)?;
        let rest = (|| {
            let (high_watermark, _stable) = (reader.i64()?, reader.i64()?);
            // Aborted transactions: producer id and first offset each.
            let aborted = reader.i32()?.max(0);
            reader.raw(16 * usize::try_from(aborted).ok()?)?;
            Some((high_watermark, reader.bytes()?))
        })();
        let (high_watermark, bytes) = rest.ok_or_else(malformed)?;
        let mut records = decode_batches(bytes).map_err(Error::BadResponse)?;
        // A fetch from the middle of a batch returns the whole batch.
        records.retain(|record| record.offset >= offset);
        Ok(Fetched {
            high_watermark,
            records,
        })
    }

    fn call(&mut self, key: i16, version: i16, body: &[u8]) -> Result<Vec<u8>, Error> {
        self.send(key, version, body)?;
        self.receive()
    }

    fn send(&mut self, key: i16, version: i16, body: &[u8]) -> Result<(), Error> {
        let mut frame = Writer::default();
        let client = "rig";
        let length = 2 + 2 + 4 + 2 + client.len() + body.len();
        frame
            .i32(length as i32)
            .i16(key)
            .i16(version)
            .i32(self.sent);
        frame.string(client).raw(body);
        self.sent += 1;
        Ok(self.stream.write_all(&frame.0)?)
    }

    fn receive(&mut self) -> Result<Vec<u8>, Error> {
        let mut head = [0; 8];
        self.stream.read_exact(&mut head)?;
        let mut reader = Reader(&head);
        let (length, correlation) = reader.i32().zip(reader.i32()).expect("eight bytes");
        if correlation != self.answered {
            let expected = self.answered;
            return Err(Error::BadResponse(format!(
                "reply {correlation}, not {expected}"
            )));
        }
        self.answered += 1;
        let length = usize::try_from(length - 4).unwrap_or(usize::MAX);
        if length > REPLY_BYTES_MAX {
            return Err(Error::BadResponse(format!("a reply of {length} bytes")));
        }
        let mut reply = vec![0; length];
        self.stream.read_exact(&mut reply)?;
        Ok(reply)
    }
}

fn malformed() -> Error {
    Error::BadResponse("a reply that is too short".to_string())
}

fn check_code(code: Option<i16>) -> Result<(), Error> {
    match code {
        Some(0) => Ok(()),
        Some(code) => Err(Error::Code(code)),
        None => Err(malformed()),
    }
}
