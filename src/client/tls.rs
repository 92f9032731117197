//! The client's TLS session, for blocking and non-blocking sockets.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use crate::{ClientError, lock};
use thalweg_tls::rustls::pki_types::ServerName;
use thalweg_tls::rustls::{
    self, AlertDescription, CertificateError, ClientConfig, ClientConnection,
};

/// The most bytes of one socket read or write. rustls by itself would read 4 KiB at a time.
const TRANSFER_BYTES_MAX: usize = 256 << 10;
/// The initial receive buffer. It doubles whenever a read fills it, so idle connections stay small.
const RECEIVE_BYTES_MIN: usize = 4 << 10;

/// A session that one thread may read while another writes.
pub(crate) struct TlsSession {
    /// Never locked across a blocking call. A blocked writer would otherwise stop the reader, and
    /// a broker whose responses are not read stops reading requests.
    connection: Mutex<ClientConnection>,
    incoming: Mutex<Ciphertext>,
    outgoing: Mutex<Vec<u8>>,
}

/// Received bytes that are not decrypted yet.
struct Ciphertext {
    buffer: Vec<u8>,
    unread: Range<usize>,
}

/// The result of a read.
pub(crate) struct Received {
    pub count: usize,
    /// Whether another read may succeed without a new readiness event.
    pub has_more: bool,
}

impl TlsSession {
    /// Runs the handshake on a blocking socket, and verifies the certificate for `host`.
    pub fn connect(
        mut socket: &TcpStream,
        host: &str,
        config: &Arc<ClientConfig>,
    ) -> Result<Self, ClientError> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let host = host.escape_debug();
            ClientError::Security(format!("TLS needs a valid host name, and '{host}' is none"))
        })?;
        let mut connection = ClientConnection::new(Arc::clone(config), name).map_err(to_io)?;
        // The write methods limit how much is encrypted ahead.
        connection.set_buffer_limit(None);
        while connection.is_handshaking() {
            connection.complete_io(&mut socket)?;
        }
        Ok(Self {
            connection: Mutex::new(connection),
            incoming: Mutex::new(Ciphertext {
                buffer: vec![0; RECEIVE_BYTES_MIN],
                unread: 0..0,
            }),
            outgoing: Mutex::default(),
        })
    }

    /// Reads plaintext. A count of 0 means that the broker has closed the connection.
    pub fn read(&self, mut socket: &TcpStream, into: &mut [u8]) -> io::Result<Received> {
        let incoming = &mut *lock(&self.incoming);
        let mut is_socket_drained = false;
        loop {
            if let Some(count) = self.decrypt(incoming, into)? {
                let has_more = !is_socket_drained || count == into.len();
                return Ok(Received { count, has_more });
            }
            if incoming.unread.end == incoming.buffer.len() {
                let doubled = TRANSFER_BYTES_MAX.min(incoming.buffer.len() * 2);
                incoming.buffer.resize(doubled, 0);
            }
            let count = socket.read(&mut incoming.buffer)?;
            if count == 0 {
                let has_more = true;
                return Ok(Received { count, has_more });
            }
            incoming.unread = 0..count;
            is_socket_drained = count < incoming.buffer.len();
        }
    }

    /// Decrypts until `into` is full or `incoming` is used up. Returns `None` if that gave nothing.
    fn decrypt(&self, incoming: &mut Ciphertext, into: &mut [u8]) -> io::Result<Option<usize>> {
        let mut connection = lock(&self.connection);
        let mut filled = 0;
        loop {
            match connection.reader().read(&mut into[filled..]) {
                Ok(0) => return Ok(Some(filled)),
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            if filled == into.len() || incoming.unread.is_empty() {
                return Ok((filled > 0).then_some(filled));
            }
            let mut unread = &incoming.buffer[incoming.unread.clone()];
            incoming.unread.start += connection.read_tls(&mut unread)?;
            connection.process_new_packets().map_err(to_io)?;
        }
    }

    /// Encrypts a part of `bytes`, and sends all of that part on a blocking socket.
    pub fn write_blocking(&self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        let outgoing = &mut *lock(&self.outgoing);
        outgoing.clear();
        let mut connection = lock(&self.connection);
        let count = encrypt(&mut connection, bytes)?;
        send_pending(&mut connection, outgoing)?;
        drop(connection);
        socket.write_all(outgoing).map(|()| count)
    }

    /// Encrypts a part of `bytes`, unless earlier ciphertext is still pending. What the socket does
    /// not take stays pending until the next write or `flush`.
    pub fn write_nonblocking(&self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        let mut connection = lock(&self.connection);
        send_pending(&mut connection, &mut socket)?;
        let count = encrypt(&mut connection, bytes)?;
        match send_pending(&mut connection, &mut socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(count),
        }
    }

    /// Sends the pending ciphertext on a non-blocking socket.
    pub fn flush(&self, mut socket: &TcpStream) -> io::Result<()> {
        send_pending(&mut lock(&self.connection), &mut socket)
    }
}

fn encrypt(connection: &mut ClientConnection, bytes: &[u8]) -> io::Result<usize> {
    let part = &bytes[..bytes.len().min(TRANSFER_BYTES_MAX)];
    connection.writer().write(part)
}

fn send_pending(connection: &mut ClientConnection, to: &mut dyn Write) -> io::Result<()> {
    while connection.wants_write() {
        match connection.write_tls(to) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn to_io(error: rustls::Error) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

/// Returns the cause and the client property to change, if `error` comes from TLS.
pub(crate) fn explain(error: &io::Error) -> Option<String> {
    use AlertDescription as Alert;
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};

    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    Some(match error {
        InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the broker's certificate is not trusted: set ssl.truststore.location or \
             ssl.ca.location to the certificate of the CA that has issued it"
                .to_owned()
        }
        InvalidCertificate(
            cause @ (CertificateError::NotValidForName
            | CertificateError::NotValidForNameContext { .. }),
        ) => format!(
            "the broker's certificate is for another host name ({cause}): connect by a name that \
             it has, or reissue it with this name"
        ),
        InvalidCertificate(
            cause @ (CertificateError::Expired | CertificateError::ExpiredContext { .. }),
        ) => format!("the broker's certificate has expired ({cause}): renew it"),
        AlertReceived(
            alert @ (Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError
            | Alert::UnknownCA),
        ) => format!(
            "the broker wants a valid client certificate from a CA that it trusts ({alert:?}): \
             set ssl.keystore.location, or ssl.certificate.location and ssl.key.location"
        ),
        InvalidMessage(_) => "the response is not TLS: check the port and security.protocol".into(),
        _ => format!("TLS failed: {}", thalweg_tls::explain(error)),
    })
}
