//! What a small request and its response cost a server with 1,000 connections, for each way to
//! receive and to send that io_uring offers. `runtime::real::net` is built on the result.
//!
//! One thread is client and server in turn, and only the server's turns are timed. The figures
//! therefore leave out wake-ups, which cost the same in every variant.
//!
//! `cargo bench --bench socket_calls` (Linux 6.1, and `ulimit -n` of at least 2,100)

mod support;

use std::io::{self, IoSlice, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Instant;

use io_uring::types::{BufRingEntry, Fd};
use io_uring::{IoUring, cqueue, opcode, squeue};
use socket2::SockRef;

const REQUEST_BYTES: usize = 200;
const BUFFERS: usize = 256;
const BUFFER_BYTES: usize = 4096;
/// The user data of a send. That of a receive is the index of its connection.
const SEND: u64 = u64::MAX;
static RESPONSE: [u8; 60] = [7; 60];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Receives {
    /// A poll in the ring, then a call of `recv`.
    PollAndCall,
    /// One multishot receive per connection, into provided buffers.
    Multishot,
}

#[derive(Clone, Copy, Debug)]
enum Sends {
    SendmsgCall,
    SendCall,
    /// All responses of a turn in one submission.
    Ring,
}

/// The ring of provided buffers, and their memory.
#[repr(C, align(65536))]
struct Buffers {
    entries: [BufRingEntry; BUFFERS],
    memory: [[u8; BUFFER_BYTES]; BUFFERS],
    tail: u16,
}

struct Server {
    ring: IoUring,
    buffers: &'static mut Buffers,
    sockets: Vec<TcpStream>,
    receives: Receives,
    sends: Sends,
}

fn main() {
    let size = support::Size::from_args(64, 40_000);
    support::print_head(0);
    let connections = if size.is_full { 1_000 } else { 64 };
    for round in 0..if size.is_full { 3 } else { 1 } {
        println!("round {round}: median ns per request, at 1, 8 and 64 requests per turn");
        for receives in [Receives::PollAndCall, Receives::Multishot] {
            for sends in [Sends::SendmsgCall, Sends::SendCall, Sends::Ring] {
                let mut server = match Server::new(receives, sends) {
                    Ok(server) => server,
                    Err(error) => return println!("this system has no such ring: {error}"),
                };
                let clients = server.connect(connections);
                let requests = size.runs as usize;
                let nanos = [1, 8, 64].map(|turn| measure(&mut server, &clients, turn, requests));
                println!("{receives:?}, {sends:?}: {nanos:?}");
            }
        }
    }
}

/// Returns the server's nanoseconds per request in the median turn.
fn measure(server: &mut Server, clients: &[TcpStream], per_turn: usize, requests: usize) -> u128 {
    let mut clients = clients.iter().cycle();
    let mut nanos = Vec::new();
    for _ in 0..requests / per_turn {
        for mut client in clients.clone().take(per_turn) {
            client.write_all(&[1; REQUEST_BYTES]).expect("a request");
        }
        let began = Instant::now();
        server.serve(per_turn);
        nanos.push(began.elapsed().as_nanos() / per_turn as u128);
        for mut client in clients.by_ref().take(per_turn) {
            let mut response = RESPONSE.map(|_| 0);
            client.read_exact(&mut response).expect("a response");
            assert_eq!(response, RESPONSE);
        }
    }
    nanos.sort_unstable();
    nanos[nanos.len() / 2]
}

impl Buffers {
    fn provide(&mut self, id: u16) {
        let entry = &mut self.entries[usize::from(self.tail) % BUFFERS];
        entry.set_addr(self.memory[usize::from(id)].as_mut_ptr() as u64);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(id);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, which the kernel only reads.
        unsafe {
            let tail = BufRingEntry::tail(self.entries.as_mut_ptr()).cast_mut();
            AtomicU16::from_ptr(tail).store(self.tail, Ordering::Release);
        }
    }
}

impl Server {
    fn new(receives: Receives, sends: Sends) -> io::Result<Self> {
        let mut builder = IoUring::builder();
        let builder = builder.setup_single_issuer().setup_defer_taskrun();
        let ring = builder.build(1024)?;
        // SAFETY: `Buffers` consists of integers.
        let buffers = Box::leak(unsafe { Box::<Buffers>::new_zeroed().assume_init() });
        let (address, submitter) = (buffers.entries.as_ptr() as u64, ring.submitter());
        // SAFETY: the buffers are never freed.
        unsafe { submitter.register_buf_ring_with_flags(address, BUFFERS as u16, 0, 0)? };
        (0..BUFFERS as u16).for_each(|id| buffers.provide(id));
        Ok(Self {
            ring,
            buffers,
            sockets: Vec::new(),
            receives,
            sends,
        })
    }

    /// Opens the connections and returns their client ends.
    fn connect(&mut self, count: usize) -> Vec<TcpStream> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let mut clients = Vec::new();
        for index in 0..count {
            clients.push(TcpStream::connect(address).expect("a connection"));
            let (socket, _) = listener.accept().expect("its other end");
            socket.set_nodelay(true).expect("an open socket");
            self.sockets.push(socket);
            self.await_request(index);
        }
        self.ring.submit().expect("the ring works");
        clients
    }

    fn await_request(&mut self, index: usize) {
        let socket = Fd(self.sockets[index].as_raw_fd());
        let entry = match self.receives {
            Receives::PollAndCall => opcode::PollAdd::new(socket, libc::POLLIN as u32).build(),
            Receives::Multishot => opcode::RecvMulti::new(socket, 0).build(),
        };
        self.push(&entry.user_data(index as u64));
    }

    fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: entries refer to static memory only.
        unsafe { self.ring.submission().push(entry) }.expect("space in the queue");
    }

    fn serve(&mut self, mut requests: usize) {
        while requests > 0 {
            self.ring.submit_and_wait(1).expect("the ring works");
            let completions: Vec<_> = self.ring.completion().collect();
            for completion in completions {
                assert_ne!(completion.user_data(), SEND, "{completion:?}");
                self.receive(&completion);
                self.respond(completion.user_data() as usize);
                requests -= 1;
            }
        }
        if let Sends::Ring = self.sends {
            self.ring.submit().expect("the ring works");
        }
    }

    fn receive(&mut self, completion: &cqueue::Entry) {
        let index = completion.user_data() as usize;
        let mut request = [0; REQUEST_BYTES];
        match cqueue::buffer_select(completion.flags()) {
            Some(id) => {
                request.copy_from_slice(&self.buffers.memory[usize::from(id)][..REQUEST_BYTES]);
                self.buffers.provide(id);
            }
            None => {
                assert_eq!(self.receives, Receives::PollAndCall, "{completion:?}");
                self.sockets[index]
                    .read_exact(&mut request)
                    .expect("a request");
            }
        }
        assert_eq!(request, [1; REQUEST_BYTES]);
        if !cqueue::more(completion.flags()) {
            self.await_request(index);
        }
    }

    fn respond(&mut self, index: usize) {
        let socket = SockRef::from(&self.sockets[index]);
        let sent = match self.sends {
            Sends::SendmsgCall => socket.send_vectored(&[IoSlice::new(&RESPONSE)]),
            Sends::SendCall => socket.send(&RESPONSE),
            Sends::Ring => {
                let (socket, length) = (Fd(socket.as_raw_fd()), RESPONSE.len() as u32);
                let entry = opcode::Send::new(socket, RESPONSE.as_ptr(), length).build();
                return self.push(&entry.flags(squeue::Flags::SKIP_SUCCESS).user_data(SEND));
            }
        };
        assert_eq!(sent.expect("an open socket"), RESPONSE.len());
    }
}
