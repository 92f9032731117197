//! The Unix socket between `thalweg fault` and `run`, which send each other one line of JSON.
//!
//! The socket is in the run's private directory. A request names a partition, never a process.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use clap::ValueEnum;
use serde_json::{Value, json};

use super::flags::FaultKind;
use super::leaders::Partition;
use crate::Failure;

/// The environment variable in which the command gets the run's directory.
pub(super) const VARIABLE: &str = "THALWEG_RUN_DIR";
const LINE_BYTES_MAX: u64 = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub kind: FaultKind,
    pub partition: Partition,
    pub length: Duration,
}

impl Request {
    pub(super) fn to_json(&self) -> Value {
        json!({
            "fault": self.kind.to_possible_value().as_ref().map(|it| it.get_name()),
            "topic": self.partition.topic,
            "partition": self.partition.index,
            "duration_ms": u64::try_from(self.length.as_millis()).unwrap_or(u64::MAX),
        })
    }

    fn of_json(json: &Value) -> Option<Self> {
        Some(Self {
            kind: FaultKind::from_str(json["fault"].as_str()?, false).ok()?,
            partition: Partition {
                topic: json["topic"].as_str()?.to_owned(),
                index: json["partition"].as_i64()?.try_into().ok()?,
            },
            length: Duration::from_millis(json["duration_ms"].as_u64()?),
        })
    }
}

/// A request, and the connection of the `thalweg fault` that waits for the response.
pub(super) struct Call {
    pub request: Request,
    stream: UnixStream,
}

impl Call {
    fn read(stream: UnixStream) -> Option<Self> {
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
        let request = Request::of_json(&read_line(&stream).ok()?)?;
        stream.set_nonblocking(true).ok()?;
        Some(Self { request, stream })
    }

    /// Returns false if the caller has ended, so that its fault would hit a later line of the test.
    pub(super) fn is_awaited(&self) -> bool {
        let read = (&self.stream).read(&mut [0]);
        read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    pub(super) fn respond(self, result: Result<Value, Failure>) {
        let json = result.unwrap_or_else(|it| json!({"error": it.message, "code": it.code}));
        // An error means that the caller has ended.
        let _ = write_line(&self.stream, &json);
    }
}

/// Accepts calls on a thread of its own, and returns them in order.
pub(super) fn listen(directory: &Path) -> Result<Receiver<Call>, Failure> {
    let listener = at_socket(directory, UnixListener::bind).map_err(|error| {
        let directory = directory.display();
        Failure::failed(format!("cannot create a socket in {directory}: {error}"))
    })?;
    // Further callers wait in the socket's backlog.
    let (sender, calls) = mpsc::sync_channel(0);
    thread::spawn(move || {
        let streams = listener.incoming().map_while(Result::ok);
        (streams.filter_map(Call::read)).try_for_each(|call| sender.send(call).ok())
    });
    Ok(calls)
}

/// Sends `request` to the run of `directory`.
pub(super) fn send(directory: &Path, request: &Request) -> io::Result<UnixStream> {
    let stream = at_socket(directory, UnixStream::connect)?;
    write_line(&stream, &request.to_json())?;
    Ok(stream)
}

/// Waits for the response for at most `timeout`.
pub(super) fn receive(
    stream: &UnixStream,
    timeout: Duration,
) -> io::Result<Result<Value, Failure>> {
    stream.set_read_timeout(Some(timeout))?;
    let json = read_line(stream)?;
    Ok(match json["error"].as_str().zip(json["code"].as_u64()) {
        Some((message, code)) => Err(Failure::new(code as u8, message)),
        None => Ok(json),
    })
}

/// Calls `open` with a short name of the socket: its address holds only 107 bytes.
fn at_socket<T>(directory: &Path, open: impl FnOnce(String) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(directory)?;
    open(format!("/proc/self/fd/{}/faults", directory.as_raw_fd()))
}

fn write_line(mut stream: &UnixStream, json: &Value) -> io::Result<()> {
    stream.write_all(format!("{json}\n").as_bytes())
}

fn read_line(stream: &UnixStream) -> io::Result<Value> {
    let mut line = String::new();
    match BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line)? {
        0 => Err(ErrorKind::UnexpectedEof.into()),
        _ => Ok(serde_json::from_str(&line)?),
    }
}
