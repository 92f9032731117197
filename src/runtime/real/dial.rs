//! Connections to other processes: each is made on a thread of its own, because a name may take
//! long to resolve, and a peer long to answer.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread::Builder;
use std::time::{Duration, Instant};

use socket2::Socket;

use super::core::Core;
use super::lookups::{Lookups, Resolved};
use super::mesh::{Door, Envelope};
use super::socket;
use crate::runtime::event::{Dial, DialRefusal, DialTicket, Event};
use crate::runtime::machine::Machine;
use crate::runtime::system::errno_of;

/// A peer that has not answered by then is as good as away. The first SYN that is lost is repeated
/// after one second: who dials again does the same.
const DIAL_WAIT: Duration = Duration::from_secs(1);

/// Threads of one core that dial or look up a name.
const THREADS_MAX: usize = 256;

/// The look-ups of one core. Each of its threads has a clone, which also counts them.
#[derive(Default)]
pub(super) struct Dialler(Arc<Lookups>);

impl<M: Machine> Core<M> {
    pub(super) fn dial(&self, local: usize, dial: Dial) {
        let door = self.mesh.doors[self.number].clone();
        self.dialler.dial(local, dial, door);
    }

    /// Takes the connection in, or closes it, if the machine has stopped meanwhile.
    pub(super) fn dialled(
        &mut self,
        local: usize,
        ticket: DialTicket,
        outcome: Result<Socket, DialRefusal>,
    ) {
        if self.tenants[local].stopped.is_none() {
            let outcome = outcome.map(|socket| self.net.adopt(socket, local));
            self.inboxes.put(local, Event::Dialled { ticket, outcome });
        }
    }
}

impl Dialler {
    /// Tells the shard `local` of this core. A core that has ended takes no envelope: the socket is
    /// dropped with it.
    fn dial<M: Send + 'static>(&self, local: usize, dial: Dial, door: Door<M>) {
        let ticket = dial.ticket;
        let answer = door.clone();
        let tell = move |door: Door<M>, outcome| {
            door.put(Envelope::Dialled {
                local,
                ticket,
                outcome,
            });
        };
        let held = self.0.clone();
        if Arc::strong_count(&held) > THREADS_MAX {
            return tell(
                door,
                Err(unknown("too many dials are under way".to_owned())),
            );
        }
        let spawned = Builder::new().name("dial".to_owned()).spawn(move || {
            tell(answer, connect(&dial, &held));
        });
        if let Err(error) = spawned {
            let words = format!("no thread could be made that would dial: {error}");
            tell(door, Err(unknown(words)));
        }
    }
}

fn unknown(words: String) -> DialRefusal {
    DialRefusal {
        nobody_listens: false,
        words,
    }
}

/// Tries the addresses of the host in turn; each has its share of the time that is left.
fn connect(dial: &Dial, lookups: &Arc<Lookups>) -> Result<Socket, DialRefusal> {
    let Dial { host, port, .. } = dial;
    let until = Instant::now() + DIAL_WAIT;
    let Resolved {
        addresses,
        is_stale,
    } = lookups
        .resolve(host, *port)
        .map_err(|error| unknown(format!("the host {host} is not known: {error}")))?;
    let (mut words, mut refused, mut silent) = (String::new(), false, false);
    for (tried, address) in addresses.iter().enumerate() {
        let left = until.saturating_duration_since(Instant::now());
        let share = left / (addresses.len() - tried) as u32;
        match connect_to(*address, share.max(Duration::from_millis(1))) {
            Ok(socket) => return Ok(socket),
            Err(error) => {
                match errno_of(&error) {
                    libc::ECONNREFUSED => refused = true,
                    // This machine has no way there, often for want of IPv6: the peer's other
                    // addresses say whether it lives.
                    libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL | libc::ENETUNREACH => {}
                    _ => silent = true,
                }
                let stop = if tried > 0 { "; " } else { "" };
                words += &format!("{stop}can not connect to {address}: {error}");
            }
        }
    }
    // A refusal at an address that the peer may have left does not prove that its process ended.
    let nobody_listens = refused && !silent && !is_stale;
    Err(DialRefusal {
        nobody_listens,
        words,
    })
}

fn connect_to(address: SocketAddr, wait: Duration) -> io::Result<Socket> {
    unless_own(TcpStream::connect_timeout(&address, wait)?.into())
}

fn unless_own(socket: Socket) -> io::Result<Socket> {
    match socket::prepare(&socket) {
        // Where nobody listens on a port of this machine from which the system also dials, it may
        // choose that very port for our end: the socket is then connected to itself.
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

    /// Bound to a free port.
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
    fn a_dial_that_hangs_is_given_up_and_holds_up_no_other() {
        // A queue that is full answers nobody.
        let full = socket();
        full.listen(0).expect("it listens");
        let silent = full.local_addr().expect("bound").as_socket().expect("IPv4");
        let _queued = TcpStream::connect(silent).expect("the queue has one place");
        let (_listener, address) = listen();
        let (door, envelopes) = Door::<()>::new().expect("an eventfd");
        let dialler = Dialler::default();

        dialler.dial(0, dial(1, "127.0.0.1", silent.port()), door.clone());
        dialler.dial(0, dial(2, "127.0.0.1", address.port()), door);

        let mut answers = Vec::new();
        while let Ok(Envelope::Dialled {
            ticket, outcome, ..
        }) = envelopes.recv()
        {
            let nobody_listens = outcome.err().map(|refusal| refusal.nobody_listens);
            answers.push((ticket.0, nobody_listens));
            if answers.len() == 2 {
                break;
            }
        }
        assert_eq!(answers, [(2, None), (1, Some(false))]);
    }

    #[test]
    fn a_socket_that_is_connected_to_itself_counts_as_refused() {
        let socket = socket();
        let own = socket.local_addr().expect("it is bound");
        socket.connect(&own).expect("it finds itself");

        let error = unless_own(socket).expect_err("nobody listens");

        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn a_dial_that_outlives_its_core_closes_its_socket() {
        let (listener, address) = listen();
        let (door, envelopes) = Door::<()>::new().expect("an eventfd");
        drop(envelopes);

        Dialler::default().dial(0, dial(1, "127.0.0.1", address.port()), door);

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
    fn a_name_that_nobody_has_says_nothing_of_the_peer() {
        // Not sent to any server: the system's resolver takes no such name.
        let refusal = connect(&dial(1, "no\0name", 1), &Arc::default()).expect_err("no such name");

        assert!(!refusal.nobody_listens, "{refusal:?}");
        assert!(refusal.words.contains("is not known"), "{refusal:?}");
    }
}
