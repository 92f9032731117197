//! A socket to a broker, with or without TLS, and the login that was made on it.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use bytes::Bytes;

use crate::login::Login;
use crate::tls::TlsSession;
use crate::{ClientError, mismatch};
use thalweg_tls::rustls::ClientConfig;
use thalweg_wire::client::{self, Message};

const RESPONSE_BYTES_MAX: u32 = 256 << 20;

/// A connection's bytes as plaintext.
///
/// A caller that pipelines requests must call `renew_login` once `is_login_due`, and `flush` a
/// non-blocking stream whenever its socket becomes writable.
pub struct Stream {
    socket: TcpStream,
    tls: Option<Arc<TlsSession>>,
    /// The login, if the broker has limited its lifetime (KIP-368).
    pub(crate) login: Option<Box<Login>>,
    is_nonblocking: bool,
    has_more: bool,
}

impl Stream {
    /// Wraps a blocking socket. With `tls`, runs the handshake and verifies the name `host`.
    pub(crate) fn start(
        socket: TcpStream,
        host: &str,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<Self, ClientError> {
        let session = tls.map(|config| TlsSession::connect(&socket, host, config));
        Ok(Self {
            tls: session.transpose()?.map(Arc::new),
            socket,
            login: None,
            is_nonblocking: false,
            has_more: false,
        })
    }

    /// Returns the socket, for its options and addresses.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Returns a second handle to the connection. One handle may read while the other writes.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self {
            socket: self.socket.try_clone()?,
            tls: self.tls.clone(),
            login: self.login.clone(),
            ..*self
        })
    }

    pub fn set_nonblocking(&mut self, is_nonblocking: bool) -> io::Result<()> {
        self.is_nonblocking = is_nonblocking;
        self.socket.set_nonblocking(is_nonblocking)
    }

    /// Returns true if the last read may have left bytes behind although it did not fill its
    /// buffer. That happens only with TLS, and no readiness event reports those bytes.
    #[inline]
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// Returns true if the login is about to expire.
    #[inline]
    pub fn is_login_due(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.is_due())
    }

    /// Re-authenticates if the login is about to expire. No response may be outstanding. Blocks,
    /// even on a non-blocking stream.
    #[inline]
    pub fn renew_login(&mut self) -> Result<(), ClientError> {
        match self.login.take_if(|login| login.is_due()) {
            Some(login) => self.reauthenticate(*login),
            None => Ok(()),
        }
    }

    #[cold]
    fn reauthenticate(&mut self, login: Login) -> Result<(), ClientError> {
        let (was_nonblocking, timeout) = (self.is_nonblocking, self.socket.read_timeout()?);
        self.set_nonblocking(false)?;
        self.socket.set_read_timeout(Some(login.config.timeout))?;
        login.renew(self).inspect_err(|_| self.close())?;
        self.socket.set_read_timeout(timeout)?;
        Ok(self.set_nonblocking(was_nonblocking)?)
    }

    /// Returns true if a blocking stream is still open, and has no unread bytes.
    pub(crate) fn is_idle(&self) -> bool {
        let read = self
            .socket
            .set_nonblocking(true)
            .and_then(|()| match &self.tls {
                None => self.socket.peek(&mut [0]).map(drop),
                // Only decryption distinguishes a session ticket from a response. The latter is
                // consumed, so the connection must not be used again.
                Some(tls) => tls.read(&self.socket, &mut [0]).map(|_| self.close()),
            });
        let is_idle = read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        is_idle && self.socket.set_nonblocking(false).is_ok()
    }

    pub(crate) fn close(&self) {
        // An error means that the connection is already closed.
        let _ = self.socket.shutdown(Shutdown::Both);
    }

    pub(crate) fn send<R: Message>(
        &mut self,
        request: &R,
        version: i16,
        correlation_id: i32,
        client_id: &str,
    ) -> Result<(), ClientError> {
        let frame = client::encode(request, version, correlation_id, client_id);
        Ok(self.write_all(&frame.map_err(ClientError::Encode)?)?)
    }

    /// Reads the response with `correlation_id`, and returns it without its length prefix.
    pub(crate) fn receive(&mut self, correlation_id: i32) -> Result<Bytes, ClientError> {
        let mut prefix = [0; 4];
        self.read_exact(&mut prefix)?;
        let length = u32::from_be_bytes(prefix);
        if length > RESPONSE_BYTES_MAX {
            let too_long = ClientError::Framing("a frame of more than 256 MiB");
            return Err(mismatch::of_tls_alert(prefix).unwrap_or(too_long));
        }
        let mut frame = vec![0; length as usize];
        self.read_exact(&mut frame)?;
        if client::correlation_id(&frame) != Some(correlation_id) {
            return Err(ClientError::Framing("replies out of order"));
        }
        Ok(frame.into())
    }
}

impl Read for Stream {
    #[inline]
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else {
            return self.socket.read(into);
        };
        let received = tls.read(&self.socket, into)?;
        self.has_more = received.has_more;
        Ok(received.count)
    }
}

impl Write for Stream {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.tls {
            None => self.socket.write(bytes),
            Some(tls) if self.is_nonblocking => tls.write_nonblocking(&self.socket, bytes),
            Some(tls) => tls.write_blocking(&self.socket, bytes),
        }
    }

    #[inline]
    fn flush(&mut self) -> io::Result<()> {
        match &self.tls {
            Some(tls) if self.is_nonblocking => tls.flush(&self.socket),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stream({:?}, TLS: {})", self.socket, self.tls.is_some())
    }
}

#[cfg(test)]
mod tests;
