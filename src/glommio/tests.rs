//! The runtime's conformance suite on glommio, and tests of what only this driver does.

#![cfg(feature = "conformance")]

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{IoSlice, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::pin::pin;
use std::process::Command;
use std::time::{Duration, Instant};

use thalweg_glommio::DRIVER;
use thalweg_runtime::probe;
use thalweg_runtime::real::external::{
    Completion, Executor, ExecutorConfig, Tag, Transfer, TransferKind, Until,
};
use thalweg_runtime::real::{Driver, Scratch, ZeroCopyMode, check_conforms};

const FILES_MAX: usize = 4;
const PAGE: usize = 4096;
const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn the_driver_conforms() {
    check_conforms(DRIVER, false, ZeroCopyMode::Auto);
}

#[test]
fn the_driver_conforms_without_direct_io_and_with_zero_copy_sends_requested() {
    check_conforms(DRIVER, true, ZeroCopyMode::On);
}

/// Runs the suite in a child process with `faults`. Returns true if it passed.
fn conforms_with(faults: &str) -> bool {
    let scratch = Scratch::new();
    let mut command = Command::new(std::env::current_exe().expect("known"));
    command.args(["--exact", "the_driver_conforms"]);
    command.env("TMPDIR", scratch.path());
    let output = command.env("THALWEG_FAULTS", faults).output();
    let output = output.expect("it runs");
    assert!(String::from_utf8_lossy(&output.stdout).contains("running 1 test"));
    output.status.success()
}

#[test]
fn the_driver_conforms_on_a_volatile_disk_unless_it_does_not_flush() {
    assert!(conforms_with("volatile-disk,flush-delay-ms=2"));
    assert!(!conforms_with("volatile-disk,plant=no-flush"));
}

/// Runs `test` in place of the event loop, on a new thread.
fn on_executor(cpu: Option<usize>, test: impl AsyncFnOnce(&dyn Executor) + Send) {
    let Driver::External(driver) = DRIVER else {
        panic!("{DRIVER:?} is not external");
    };
    let config = ExecutorConfig {
        cpu,
        idle_poll: Duration::ZERO,
        files_max: FILES_MAX,
        doorbell: OwnedFd::from(File::open("/dev/null").expect("it is there")),
    };
    let run = || {
        let executor = (driver.start)(config).expect("an executor");
        let task = pin!(async {
            executor.timeout(TIMEOUT, Tag::Timer(0));
            test(&*executor).await;
            Ok(0)
        });
        executor.block_on(task).expect("it ends");
    };
    std::thread::scope(|scope| drop(scope.spawn(run)));
}

/// Waits for the next completion, which must have `tag`, and returns its result.
async fn completion_of(executor: &dyn Executor, tag: Tag) -> i32 {
    let mut reaped = VecDeque::<Completion>::new();
    while reaped.is_empty() {
        executor.enter(Until::Completion).await;
        executor.reap(&mut reaped, 1);
    }
    assert_eq!(reaped[0].tag, tag);
    reaped[0].result
}

fn create_direct(path: &Path) -> File {
    let mut options = File::options();
    options.read(true).write(true).create_new(true);
    let opened = options.custom_flags(libc::O_DIRECT).open(path);
    opened.expect("a file")
}

async fn write(executor: &dyn Executor, file: &File, at: u64, bytes: &[u8], durable: bool) {
    let transfer = Transfer {
        file: file.as_raw_fd(),
        kind: TransferKind::Write { durable },
        memory: bytes.as_ptr().cast_mut(),
        length: bytes.len() as u32,
        at,
        is_slow: false,
    };
    // SAFETY: the file and the bytes outlive the completion.
    unsafe { executor.transfer(transfer, Tag::Disk(0)) };
    let result = completion_of(executor, Tag::Disk(0)).await;
    assert_eq!(result, bytes.len() as i32);
}

async fn write_page(executor: &dyn Executor, file: &File, byte: u8, durable: bool) {
    write(executor, file, 0, &[byte; PAGE], durable).await;
}

/// Returns the flags of each descriptor of this process that is open below `path`.
fn flags_of_descriptors(path: &Path) -> Vec<i32> {
    let entries = fs::read_dir("/proc/self/fd").expect("readable").flatten();
    let open = entries.filter(|it| fs::read_link(it.path()).is_ok_and(|to| to.starts_with(path)));
    let flags = open.filter_map(|entry| {
        let text = fs::read_to_string(Path::new("/proc/self/fdinfo").join(entry.file_name()));
        let text = text.ok()?;
        let octal = text.lines().find_map(|line| line.strip_prefix("flags:"))?;
        i32::from_str_radix(octal.trim(), 8).ok()
    });
    flags.collect()
}

fn connected_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let peer = TcpStream::connect(listener.local_addr().expect("bound")).expect("connected");
    (listener.accept().expect("accepted").0, peer)
}

#[test]
fn an_executor_pins_its_thread_to_the_given_cpu() {
    let cpu = *probe::processors().allowed.last().expect("a CPU");

    on_executor(Some(cpu), async |_| {
        assert_eq!(probe::processors().allowed, [cpu]);
    });
}

#[test]
fn io_completes_while_the_event_loop_is_always_busy() {
    on_executor(None, async |executor| {
        let (ours, peer) = connected_pair();
        let stream = executor.adopt(ours.into());
        stream.poll_readable(Tag::Readable(1));
        drop(peer);

        let (began, mut reaped) = (Instant::now(), VecDeque::new());
        while reaped.is_empty() && began.elapsed() < TIMEOUT {
            executor.enter(Until::Submitted).await;
            executor.reap(&mut reaped, 1);
        }

        assert_eq!(reaped.front().map(|it| it.tag), Some(Tag::Readable(1)));
    });
}

#[test]
fn only_a_durable_write_uses_a_descriptor_with_o_dsync() {
    let scratch = Scratch::new();
    let file = create_direct(&scratch.path().join("file"));
    let both = libc::O_DIRECT | libc::O_DSYNC;
    let has_both = || (flags_of_descriptors(scratch.path()).iter()).any(|it| it & both == both);

    on_executor(None, async |executor| {
        write_page(executor, &file, 1, false).await;
        assert!(!has_both());
        write_page(executor, &file, 2, true).await;
        assert!(has_both());
    });
}

#[test]
fn a_write_succeeds_if_the_first_file_begins_with_a_hole() {
    let scratch = Scratch::new();
    let file = create_direct(&scratch.path().join("file"));
    file.set_len(PAGE as u64).expect("a hole");

    on_executor(None, async |executor| {
        write_page(executor, &file, 1, true).await;
        write_page(executor, &file, 2, false).await;
    });
}

#[test]
fn beside_direct_files_the_write_buffer_takes_unaligned_writes_beyond_its_end() {
    let scratch = Scratch::new();
    let path = scratch.path().join("write-buffer");
    let buffered = File::create(&path).expect("a file");
    let direct = create_direct(&scratch.path().join("file"));

    on_executor(None, async |executor| {
        write_page(executor, &direct, 1, true).await;
        write(executor, &buffered, 2, b"abc", false).await;
    });

    assert_eq!(fs::read(path).expect("a file"), b"\0\0abc");
}

#[test]
fn files_that_reuse_a_descriptor_get_their_own_bytes_and_few_stay_open() {
    let scratch = Scratch::new();
    let path_of = |number: u8| scratch.path().join(number.to_string());

    on_executor(None, async |executor| {
        let reused = create_direct(&scratch.path().join("first"));
        for number in 0..20 {
            let file = create_direct(&path_of(number));
            // SAFETY: both descriptors are open, and `reused` keeps its number.
            unsafe { libc::dup3(file.as_raw_fd(), reused.as_raw_fd(), libc::O_CLOEXEC) };
            write_page(executor, &reused, number, true).await;
        }
        drop(reused);
        assert_eq!(flags_of_descriptors(scratch.path()).len(), FILES_MAX);
    });

    assert!(flags_of_descriptors(scratch.path()).is_empty());
    for number in 0..20 {
        assert_eq!(fs::read(path_of(number)).expect("a file"), [number; PAGE]);
    }
}

#[test]
fn a_reset_that_a_poll_has_found_is_reported_by_the_next_receive() {
    on_executor(None, async |executor| {
        let (ours, peer) = connected_pair();
        let stream = executor.adopt(ours.into());
        assert_eq!(stream.send(&[IoSlice::new(b"unread")]), Ok(6));
        peer.peek(&mut [0]).expect("it arrives");
        // Closing a socket with unread bytes sends a reset.
        drop(peer);

        for number in [1, 2] {
            stream.poll_readable(Tag::Readable(number));
            completion_of(executor, Tag::Readable(number)).await;
        }

        assert_eq!(stream.receive(&mut [0]), Err(libc::ECONNRESET));
    });
}

#[test]
fn a_full_socket_becomes_writable_only_when_its_peer_reads() {
    on_executor(None, async |executor| {
        let (ours, mut peer) = connected_pair();
        let stream = executor.adopt(ours.into());
        let piece = vec![7; 100_000];
        let (mut sent, pieces) = (0, [IoSlice::new(&piece); 2]);
        while let Ok(count) = stream.send(&pieces) {
            sent += count;
        }

        stream.poll_writable(Tag::Writable(1));
        let mut early = VecDeque::new();
        executor.reap(&mut early, 1);
        peer.read_exact(&mut vec![0; sent]).expect("all arrives");

        assert!(early.is_empty(), "{early:?}");
        completion_of(executor, Tag::Writable(1)).await;
    });
}
