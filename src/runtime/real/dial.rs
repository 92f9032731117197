//! Outbound connections. Each attempt has its own thread, since resolving and connecting block.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread::Builder;
use std::time::{Duration, Instant};

use socket2::Socket;

use super::core::Core;
use super::lookups::{Lookups, Resolved};
use super::mesh::{Envelope, Mailbox};
use super::socket;
use crate::event::{Dial, DialRefusal, DialTicket, Event};
use crate::machine::Machine;
use crate::system::errno_of;

/// The connect timeout. TCP retransmits a lost SYN after a second, so redialling is equivalent.
const DIAL_WAIT: Duration = Duration::from_secs(1);

/// Maximum threads per core for connecting and name resolution.
const THREADS_MAX: usize = 256;

/// Opens a core's outbound connections. The reference count doubles as the thread count.
#[derive(Default)]
pub(super) struct Dialler(Arc<Lookups>);

impl<M: Machine> Core<M> {
    pub(super) fn dial(&self, local: usize, dial: Dial) {
        let mailbox = self.mesh.mailboxes[self.number].clone();
        self.dialler.dial(local, dial, mailbox);
    }

    /// Delivers a dial's result, or closes the socket if the shard has stopped.
    pub(super) fn dialled(
        &mut self,
        local: usize,
        ticket: DialTicket,
        outcome: Result<Socket, DialRefusal>,
    ) {
        if self.shards[local].stopped.is_none() {
            let outcome = outcome.map(|socket| self.net.adopt(socket, local));
            self.inboxes.put(local, Event::Dialled { ticket, outcome });
        }
    }
}

impl Dialler {
    /// Connects in the background and sends the result to shard `local`. If the core has exited,
    /// the socket is dropped.
    fn dial<M: Send + 'static>(&self, local: usize, dial: Dial, mailbox: Mailbox<M>) {
        let ticket = dial.ticket;
        let reply_to = mailbox.clone();
        let reply = move |mailbox: Mailbox<M>, outcome| {
            mailbox.put(Envelope::Dialled {
                local,
                ticket,
                outcome,
            });
        };
        let held = self.0.clone();
        if Arc::strong_count(&held) > THREADS_MAX {
            return reply(
                mailbox,
                Err(unknown("too many dials are in progress".to_owned())),
            );
        }
        let spawned = Builder::new().name("dial".to_owned()).spawn(move || {
            reply(reply_to, connect(&dial, &held));
        });
        if let Err(error) = spawned {
            let message = format!("cannot start a thread to connect: {error}");
            reply(mailbox, Err(unknown(message)));
        }
    }
}

fn unknown(message: String) -> DialRefusal {
    DialRefusal {
        nobody_listens: false,
        words: message,
    }
}

/// Tries the host's addresses in order, dividing the remaining time among them.
fn connect(dial: &Dial, lookups: &Arc<Lookups>) -> Result<Socket, DialRefusal> {
    let Dial { host, port, .. } = dial;
    let until = Instant::now() + DIAL_WAIT;
    let Resolved {
        addresses,
        is_stale,
    } = lookups
        .resolve(host, *port)
        .map_err(|error| unknown(format!("the host {host} is not known: {error}")))?;
    let (mut message, mut refused, mut silent) = (String::new(), false, false);
    for (tried, address) in addresses.iter().enumerate() {
        let left = until.saturating_duration_since(Instant::now());
        let share = left / (addresses.len() - tried) as u32;
        match connect_to(*address, share.max(Duration::from_millis(1))) {
            Ok(socket) => return Ok(socket),
            Err(error) => {
                match errno_of(&error) {
                    libc::ECONNREFUSED => refused = true,
                    // No local route, often for lack of IPv6. Only the other addresses show whether
                    // the peer is up.
                    libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL | libc::ENETUNREACH => {}
                    _ => silent = true,
                }
                let separator = if tried > 0 { "; " } else { "" };
                message += &format!("{separator}cannot connect to {address}: {error}");
            }
        }
    }
    // A refusal at an address that the peer may have left does not prove that its process ended.
    let nobody_listens = refused && !silent && !is_stale;
    Err(DialRefusal {
        nobody_listens,
        words: message,
    })
}

fn connect_to(address: SocketAddr, wait: Duration) -> io::Result<Socket> {
    reject_self_connect(TcpStream::connect_timeout(&address, wait)?.into())
}

fn reject_self_connect(socket: Socket) -> io::Result<Socket> {
    match socket::prepare(&socket) {
        // When dialling a closed local port in the ephemeral range, the kernel may pick that port
        // as the source and connect the socket to itself.
        Some((peer, local)) if peer == local => {
            Err(io::Error::from_raw_os_error(libc::ECONNREFUSED))
        }
        Some(_) => Ok(socket),
        None => Err(io::Error::from_raw_os_error(libc::ECONNRESET)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{Ipv4Addr, TcpListener};

    use socket2::{Domain, Type};

    use super::super::lookups::tests::SlowServer;
    use super::*;

    fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        (listener, address)
    }

    /// Returns a socket bound to a free port.
    fn socket() -> Socket {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("it is made");
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        socket.bind(&any.into()).expect("a free port");
        socket
    }

    fn dial(number: u64, host: &str, port: u16) -> Dial {
        Dial {
            ticket: DialTicket(number),
            host: host.to_owned(),
            port,
        }
    }

    #[test]
    fn a_hanging_dial_times_out_without_blocking_others() {
        // A full accept queue ignores new connections.
        let full = socket();
        full.listen(0).expect("it listens");
        let silent = full.local_addr().expect("bound").as_socket().expect("IPv4");
        let _queued = TcpStream::connect(silent).expect("the queue has one place");
        let (_listener, address) = listen();
        let (mailbox, envelopes) = Mailbox::<()>::new().expect("an eventfd");
        let dialler = Dialler::default();

        dialler.dial(0, dial(1, "127.0.0.1", silent.port()), mailbox.clone());
        dialler.dial(0, dial(2, "127.0.0.1", address.port()), mailbox);

        let mut results = Vec::new();
        while let Ok(Envelope::Dialled {
            ticket, outcome, ..
        }) = envelopes.recv()
        {
            let nobody_listens = outcome.err().map(|refusal| refusal.nobody_listens);
            results.push((ticket.0, nobody_listens));
            if results.len() == 2 {
                break;
            }
        }
        assert_eq!(results, [(2, None), (1, Some(false))]);
    }

    #[test]
    fn a_socket_that_is_connected_to_itself_counts_as_refused() {
        let socket = socket();
        let address = socket.local_addr().expect("it is bound");
        socket.connect(&address).expect("it finds itself");

        let error = reject_self_connect(socket).expect_err("nobody listens");

        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn a_dial_that_outlives_its_core_closes_its_socket() {
        let (listener, address) = listen();
        let (mailbox, envelopes) = Mailbox::<()>::new().expect("an eventfd");
        drop(envelopes);

        Dialler::default().dial(0, dial(1, "127.0.0.1", address.port()), mailbox);

        let (mut stream, _) = listener.accept().expect("it connects");
        assert_eq!(stream.read(&mut [0]).expect("an end in order"), 0);
    }

    #[test]
    fn a_slow_name_server_only_delays_the_connection() {
        let (_listener, address) = listen();
        let closed = socket();
        let closed = closed
            .local_addr()
            .expect("bound")
            .as_socket()
            .expect("IPv4");
        let server = SlowServer::new();
        let connect = |port| connect(&dial(1, "peer", port), &server.lookups);

        connect(address.port()).expect_err("the name is not resolved yet");
        server.answer(Some([127, 0, 0, 1]));

        connect(address.port()).expect("the late answer is used");
        let refusal = connect(closed.port()).expect_err("the port is closed");
        assert!(!refusal.nobody_listens, "the peer may have moved");
    }

    #[test]
    fn an_unknown_host_does_not_count_as_a_refused_connection() {
        // The resolver rejects this name without contacting a server.
        let refusal = connect(&dial(1, "no\0name", 1), &Arc::default()).expect_err("no such name");

        assert!(!refusal.nobody_listens, "{refusal:?}");
        assert!(refusal.words.contains("is not known"), "{refusal:?}");
    }
}
