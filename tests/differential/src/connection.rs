//! A connection that sends typed or raw requests and receives responses in order. It uses only
//! `kafka-protocol`, so that it does not share bugs with the broker's codec.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, Request};

/// The socket timeout, long enough for a healthy broker on a loaded machine.
const IO_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const REPLY_BYTES_MAX: usize = 64 << 20;
const CLIENT_ID: &str = "differential";

pub struct Connection {
    stream: TcpStream,
    sent: i32,
}

/// The reason why no response arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// The broker closed the connection.
    Closed,
    /// The connection stayed open, but the read timed out.
    Silent,
}

impl Connection {
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        Ok(Self { stream, sent: 0 })
    }

    /// Sends a request. A closed connection is reported by the next receive.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<(), String> {
        let mut body = BytesMut::new();
        request
            .encode(&mut body, version)
            .map_err(|error| format!("the script cannot be encoded: {error}"))?;
        self.send_raw(R::KEY, version, R::header_version(version), &body);
        Ok(())
    }

    /// Sends a request header followed by `body` unchanged.
    pub fn send_raw(&mut self, key: i16, version: i16, header_version: i16, body: &[u8]) {
        self.sent += 1;
        let header = RequestHeader::default()
            .with_request_api_key(key)
            .with_request_api_version(version)
            .with_correlation_id(self.sent)
            .with_client_id(Some(CLIENT_ID.into()));
        let mut frame = BytesMut::from(&[0; 4][..]);
        let encoded = header.encode(&mut frame, header_version);
        encoded.expect("a request header is encodable");
        frame.extend_from_slice(body);
        let length = i32::try_from(frame.len() - 4).expect("a short frame");
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.send_bytes(&frame);
    }

    /// Sends raw bytes without adding a header.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        // An error means that the peer closed; the next receive says so.
        let _ = self.stream.write_all(bytes);
    }

    /// Shuts down the connection and waits until the broker closes its side.
    pub fn close(&mut self) {
        // An error means that the broker has closed it already.
        let _ = self.stream.shutdown(Shutdown::Write);
        while self.receive_frame().is_ok() {}
    }

    /// Receives and decodes the next response, and counts its trailing bytes.
    pub fn receive<R: Request>(&mut self, version: i16) -> Result<Received<R>, NoResponse> {
        let mut frame = self.receive_frame()?;
        let header_version =
            <R::Response as kafka_protocol::protocol::HeaderVersion>::header_version(version);
        let header = ResponseHeader::decode(&mut frame, header_version);
        let message = header.and_then(|header| {
            assert_eq!(
                header.correlation_id, self.sent,
                "a reply to another request"
            );
            R::Response::decode(&mut frame, version)
        });
        Ok(match message {
            Ok(message) => Received::Message(message, frame.len()),
            Err(error) => Received::Undecodable(error.to_string()),
        })
    }

    /// Receives the next response frame, without its length prefix.
    pub fn receive_frame(&mut self) -> Result<Bytes, NoResponse> {
        self.try_receive().map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => NoResponse::Silent,
            _ => NoResponse::Closed,
        })
    }

    fn try_receive(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > REPLY_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut frame = vec![0; length];
        self.stream.read_exact(&mut frame)?;
        Ok(Bytes::from(frame))
    }
}

pub enum Received<R: Request> {
    Message(R::Response, usize),
    Undecodable(String),
}
