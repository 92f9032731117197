//! Slows one node of a local cluster as a CPU quota would, but with signals, which need no root.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

/// How long the node is throttled before the measurement, so that its cluster can react.
const LEAD: Duration = Duration::from_secs(5);

/// A process is stopped for the first `stopped_ms` of every `period_ms`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct DutyCycle {
    stopped_ms: u16,
    period_ms: u16,
}

impl DutyCycle {
    /// The slow node of the published results.
    pub const PUBLISHED: Self = Self {
        stopped_ms: 90,
        period_ms: 110,
    };

    /// Parses `STOPPED/PERIOD`, such as `90/110`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let milliseconds = |it: &str| it.strip_suffix("ms").unwrap_or(it).parse().ok();
        let parts = text.split_once('/');
        let (stopped_ms, period_ms) = parts
            .and_then(|(stopped, period)| milliseconds(stopped).zip(milliseconds(period)))
            .ok_or("expected STOPPED/PERIOD in whole milliseconds up to 65535, such as 90/110")?;
        if stopped_ms == 0 || stopped_ms >= period_ms {
            return Err("the node must be stopped for more than 0 and less than the period".into());
        }
        Ok(Self {
            stopped_ms,
            period_ms,
        })
    }

    /// Returns the sentence for reports.
    pub fn note(self) -> String {
        format!(
            "one node was stopped for {} ms in every {}, from {} s before the measurement",
            self.stopped_ms,
            self.period_ms,
            LEAD.as_secs()
        )
    }
}

/// Throttles one process during one run. Dropping it continues the process.
pub struct Throttle {
    cycle: DutyCycle,
    pid: Pid,
    /// Continues the process when its input closes, which happens however loadgen ends.
    watchdog: Child,
    running: Option<Running>,
}

struct Running {
    since: Instant,
    /// Dropping this ends the thread.
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Throttle {
    /// Prepares to throttle `pid`, which must be a child that is not reaped before the drop.
    pub fn new(cycle: DutyCycle, pid: u32) -> io::Result<Self> {
        let watchdog = Command::new("/bin/sh")
            .args(["-c", r#"read -r _; kill -CONT "$0""#, &pid.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Ctrl-C ends the whole foreground process group.
            .process_group(0)
            .spawn()?;
        Ok(Self {
            cycle,
            pid: Pid::from_raw(pid.cast_signed()),
            watchdog,
            running: None,
        })
    }

    /// Starts the throttling, unless it runs. Returns whether the measurement may begin.
    pub fn start(&mut self) -> bool {
        let (cycle, pid) = (self.cycle, self.pid);
        let running = self.running.get_or_insert_with(|| {
            let (stop, stopped) = mpsc::channel();
            let wait = move |ms: u16| {
                let received = stopped.recv_timeout(Duration::from_millis(ms.into()));
                received == Err(RecvTimeoutError::Timeout)
            };
            // A signal fails only if the node has ended, which the run itself reports.
            let phase = move |signal, ms| kill(pid, signal).is_ok() && wait(ms);
            let thread = thread::spawn(move || {
                while phase(Signal::SIGSTOP, cycle.stopped_ms)
                    && phase(Signal::SIGCONT, cycle.period_ms - cycle.stopped_ms)
                {}
            });
            Running {
                since: Instant::now(),
                stop,
                thread,
            }
        });
        running.since.elapsed() >= LEAD
    }

    /// Returns the duty cycle, once the throttling has started.
    pub fn active_cycle(&self) -> Option<DutyCycle> {
        self.running.as_ref().map(|_| self.cycle)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        if let Some(Running { stop, thread, .. }) = self.running.take() {
            drop(stop);
            let _ = thread.join();
            let _ = kill(self.pid, Signal::SIGCONT);
        }
        // This closes the watchdog's input first.
        let _ = self.watchdog.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that is killed on drop.
    struct Sleeper(Child);

    impl Sleeper {
        fn throttled(cycle: &str) -> (Self, Throttle) {
            let child = Command::new("sleep").arg("120").spawn().unwrap();
            let mut throttle = Throttle::new(DutyCycle::parse(cycle).unwrap(), child.id()).unwrap();
            assert!(!throttle.start(), "the measurement must wait");
            (Self(child), throttle)
        }

        fn await_stopped(&self, is_stopped: bool) {
            let (path, begun) = (format!("/proc/{}/stat", self.0.id()), Instant::now());
            while std::fs::read_to_string(&path).unwrap().contains(") T ") != is_stopped {
                assert!(begun.elapsed().as_secs() < 30, "stopped: {}", !is_stopped);
                thread::sleep(Duration::from_millis(1));
            }
        }
    }

    impl Drop for Sleeper {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    #[test]
    fn a_duty_cycle_has_a_stopped_and_a_running_part() {
        let note = |text| DutyCycle::parse(text).map(DutyCycle::note);

        assert!(note("90/110").unwrap().contains("90 ms in every 110"));
        assert_eq!(note("90ms/110ms"), note("90/110"));
        for text in ["", "90", "90/", "-1/5", "0.5/2", "1s/2s", "1/70000"] {
            assert!(note(text).unwrap_err().contains("such as 90/110"), "{text}");
        }
        for text in ["0/110", "110/110", "110/90"] {
            assert!(note(text).unwrap_err().contains("less than"), "{text}");
        }
    }

    #[test]
    fn a_process_is_stopped_and_continued_repeatedly() {
        let (sleeper, _throttle) = Sleeper::throttled("20/40");

        for is_stopped in [true, false, true, false] {
            sleeper.await_stopped(is_stopped);
        }
    }

    #[test]
    fn a_stopped_process_continues_when_the_throttling_ends() {
        let (sleeper, throttle) = Sleeper::throttled("60000/60001");
        sleeper.await_stopped(true);

        drop(throttle);

        sleeper.await_stopped(false);
    }

    #[test]
    fn a_stopped_process_continues_when_loadgen_ends_without_unwinding() {
        let (sleeper, mut throttle) = Sleeper::throttled("60000/60001");
        sleeper.await_stopped(true);

        drop(throttle.watchdog.stdin.take());

        sleeper.await_stopped(false);
    }
}
