//! The probe client: sends small requests in an open loop and measures the broker's latency.

use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use crate::support::wire::Wire;

/// Requests per second.
const RATE: u32 = 200;

/// Maximum number of requests before the kernel must provide receive timestamps.
const WARM_UP_REQUESTS_MAX: usize = 10_000;

/// The timings of one probe request.
pub struct Sample {
    /// Time from when the request was due until its response arrived, minus `sent_late`.
    pub wait: Duration,
    /// Delay in sending, after the request was due and the previous response had arrived.
    pub sent_late: Duration,
    /// Time that the response waited in the socket buffer.
    pub read_late: Duration,
    /// When the kernel received the response.
    pub arrived: SystemTime,
}

/// Sends one request at a time for `length`.
pub fn probe_at_rate(address: SocketAddr, length: Duration) -> Vec<Sample> {
    let mut wire = Wire::connect(address);
    enable_timestamps(&mut wire);
    let step = Duration::from_secs(1) / RATE;
    let begun = SystemTime::now();
    let (mut due, mut answered) = (begun, begun);
    let mut samples = Vec::new();
    // Use the wall clock, as the kernel's receive timestamps do.
    let between = |from: SystemTime, to: SystemTime| to.duration_since(from).unwrap_or_default();
    while between(begun, due) < length {
        thread::sleep(between(SystemTime::now(), due));
        wire.send_small("probe");
        // Read the clock after sending, since this thread may be preempted before.
        let sent_late = between(due.max(answered), SystemTime::now());
        let (frame, arrived) = receive_frame(&wire.stream);
        let arrived = arrived.expect("a receive timestamp");
        let read_late = between(arrived, SystemTime::now());
        Wire::check_small(frame);
        answered = arrived;
        samples.push(Sample {
            wait: between(due, arrived).saturating_sub(sent_late),
            sent_late,
            read_late,
            arrived,
        });
        due += step;
    }
    samples
}

/// Enables receive timestamps. They take effect with a delay, so sends requests until they do.
fn enable_timestamps(wire: &mut Wire) {
    let on: libc::c_int = 1;
    // SAFETY: the socket is open, and the option has the given size.
    let result = unsafe {
        libc::setsockopt(
            wire.stream.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_TIMESTAMPNS,
            (&raw const on).cast(),
            size_of_val(&on) as libc::socklen_t,
        )
    };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
    let is_enabled = (0..WARM_UP_REQUESTS_MAX).any(|_| {
        wire.send_small("probe");
        receive_frame(&wire.stream).1.is_some()
    });
    assert!(is_enabled, "the kernel provides no receive timestamps");
}

/// Returns the next response without its length prefix, and its receive timestamp if any.
fn receive_frame(stream: &TcpStream) -> (Bytes, Option<SystemTime>) {
    let (mut frame, mut arrived) = (Vec::new(), None);
    loop {
        if let Some(length) = frame.first_chunk() {
            let whole = size_of::<u32>() + u32::from_be_bytes(*length) as usize;
            if frame.len() >= whole {
                assert_eq!(frame.len(), whole, "exactly one response");
                return (Bytes::from(frame).slice(size_of::<u32>()..), arrived);
            }
        }
        let mut piece = [0; 4096];
        let (got, at) = receive(stream, &mut piece);
        assert!(got > 0, "the broker closed the connection");
        frame.extend_from_slice(&piece[..got]);
        arrived = at;
    }
}

/// Reads the available bytes, and returns their count and receive timestamp.
fn receive(stream: &TcpStream, into: &mut [u8]) -> (usize, Option<SystemTime>) {
    #[repr(align(8))]
    struct Control([u8; 64]);
    let mut control = Control([0; 64]);
    let mut part = libc::iovec {
        iov_base: into.as_mut_ptr().cast(),
        iov_len: into.len(),
    };
    // SAFETY: a zeroed `msghdr` is valid, and its pointers are set to memory that outlives the
    // call. Control messages are read only within the length that the kernel reports.
    unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_iov = &raw mut part;
        message.msg_iovlen = 1;
        message.msg_control = control.0.as_mut_ptr().cast();
        message.msg_controllen = control.0.len();
        let got = libc::recvmsg(stream.as_raw_fd(), &raw mut message, 0);
        assert!(got >= 0, "{}", std::io::Error::last_os_error());
        let header = libc::CMSG_FIRSTHDR(&raw const message);
        if header.is_null() {
            return (got as usize, None);
        }
        assert_eq!((*header).cmsg_type, libc::SCM_TIMESTAMPNS);
        let at = libc::CMSG_DATA(header).cast::<libc::timespec>();
        let at = at.read_unaligned();
        let since = Duration::new(at.tv_sec as u64, at.tv_nsec as u32);
        (got as usize, Some(SystemTime::UNIX_EPOCH + since))
    }
}
