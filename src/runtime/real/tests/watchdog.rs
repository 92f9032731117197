//! Tests of the watchdog. Each runs a driver in a child process, since a stall aborts it.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Output};
use std::sync::Arc;

use super::conformance::{Scratch, name, tests};
use crate::event::{Actions, Event};
use crate::machine::{Boot, Machine};
use crate::real::{Config, Listeners, Stats, Stopper, run};
use thalweg_base::{Now, ShardId, Span};

/// The variable that makes a test run as the child.
const IS_CHILD: &str = "THALWEG_WATCHDOG_CHILD";

const STALL_TIMEOUT: Span = Span::seconds(1);

/// What the second of two shards does at its start. Both stop after three timeouts.
#[derive(Clone, Copy, PartialEq)]
enum Behaviour {
    Idle,
    Blocks,
    Loops,
    /// Waits for a shell that pauses the whole process for two timeouts.
    Pauses,
}

impl Machine for Behaviour {
    type Message = ();

    fn handle(&mut self, now: Now, event: Event<()>, actions: &mut Actions<()>) {
        match (event, *self) {
            (Event::Started, Self::Idle) => {
                actions.wake_at = Some(now.ticks + Span(3 * STALL_TIMEOUT.0));
            }
            (Event::Started, Self::Pauses) => {
                let script = "kill -STOP $PPID; sleep 2; kill -CONT $PPID";
                let paused = Command::new("sh").args(["-c", script]).status();
                assert!(paused.expect("it runs").success());
                actions.wake_at = Some(now.ticks + Span(3 * STALL_TIMEOUT.0));
            }
            (Event::Started, behaviour) => stall_forever(behaviour),
            _ => actions.stopped = Some(0),
        }
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<()>) {}

    fn stall_timeout(&self) -> Option<Span> {
        Some(STALL_TIMEOUT)
    }
}

#[inline(never)]
fn stall_forever(behaviour: Behaviour) {
    loop {
        if behaviour == Behaviour::Blocks {
            std::thread::park();
        }
        std::hint::spin_loop();
    }
}

/// Runs `test` again as a child and returns its output. In the child, runs the driver and exits.
fn run_in_child(test: &str, behaviour: Behaviour) -> Output {
    let scratch = Scratch::new();
    if std::env::var_os(IS_CHILD).is_none() {
        let mut command = tests(&["--exact", &format!("{}::{test}", name(module_path!()))]);
        // The working directory receives the core dump, if the system writes one.
        command.env(IS_CHILD, "yes").current_dir(scratch.path());
        return command
            .env("TMPDIR", scratch.path())
            .output()
            .expect("it runs");
    }
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let config = Config {
        cores: vec![0, 1],
        pin: false,
        shards: scratch.homes(2),
        listeners: Listeners::bind(&[any], 2).expect("a free port"),
        buffered: true,
        idle_poll: Span(0),
        stopper: Stopper::new().expect("an eventfd"),
        stats: Arc::new(Stats::new([ShardId(0), ShardId(1)])),
    };
    let factory = move |boot: Boot<'_>| {
        Ok::<_, Infallible>([Behaviour::Idle, behaviour][usize::from(boot.shard.0)])
    };
    assert_eq!(run(config, factory).expect("it runs"), 0);
    std::process::exit(STOPPED)
}

/// The exit code of a child whose shards have stopped. A child that ran no test exits with 0.
const STOPPED: i32 = 42;

fn assert_aborted_with_backtrace(output: &Output) {
    assert_eq!(output.status.signal(), Some(libc::SIGABRT), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("stall_forever"), "{stderr}");
}

#[test]
fn a_blocked_core_aborts_the_process() {
    let output = run_in_child("a_blocked_core_aborts_the_process", Behaviour::Blocks);

    assert_aborted_with_backtrace(&output);
}

#[test]
fn an_endless_loop_aborts_the_process() {
    let output = run_in_child("an_endless_loop_aborts_the_process", Behaviour::Loops);

    assert_aborted_with_backtrace(&output);
}

#[test]
fn an_idle_core_is_not_stalled() {
    let output = run_in_child("an_idle_core_is_not_stalled", Behaviour::Idle);

    assert_eq!(output.status.code(), Some(STOPPED), "{output:?}");
}

#[test]
fn a_pause_of_the_process_is_no_stall() {
    let output = run_in_child("a_pause_of_the_process_is_no_stall", Behaviour::Pauses);

    assert_eq!(output.status.code(), Some(STOPPED), "{output:?}");
}

#[test]
fn sigterm_ends_a_process_whose_shutdown_hangs() {
    if std::env::var_os(IS_CHILD).is_some() {
        Stopper::limit_shutdown(std::time::Duration::from_millis(10)).expect("a thread");
        Stopper::new().expect("an eventfd").on_signals(false);
        // SAFETY: the calls have no preconditions. SIGALRM ends a child that would hang.
        unsafe {
            libc::alarm(30);
            libc::raise(libc::SIGTERM);
        }
        stall_forever(Behaviour::Blocks);
    }
    let module = name(module_path!());
    let test = format!("{module}::sigterm_ends_a_process_whose_shutdown_hangs");

    let output = tests(&["--exact", &test]).env(IS_CHILD, "yes").output();

    let status = output.expect("it runs").status;
    assert_eq!(status.code(), Some(128 + libc::SIGTERM), "{status}");
}
