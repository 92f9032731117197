//! Runs a program on a pseudo-terminal and captures its output.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use super::wait_for;

/// Ctrl-D, which ends the input.
pub const END: &str = "\x04";
/// Ctrl-C.
pub const INTERRUPT: &str = "\x03";

/// A program with a pseudo-terminal as its standard streams and controlling terminal.
pub struct Terminal {
    child: Child,
    master: File,
    shown: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl Terminal {
    pub fn start(mut command: Command) -> Self {
        let (master, slave) = open();
        let other = || Stdio::from(slave.try_clone().expect("a second descriptor"));
        command.stdin(other()).stdout(other()).stderr(other());
        command.env("TERM", "xterm-256color");
        // SAFETY: these calls touch no memory and may be made after a fork. Standard input is the
        // terminal by then.
        unsafe {
            command.pre_exec(|| {
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                libc::signal(libc::SIGINT, libc::SIG_DFL);
                Ok(())
            });
        }
        let child = command.spawn().expect("spawn failed");
        // Close our copies of the slave side, so that only the child holds it.
        drop((command, slave));

        let master = File::from(master);
        let mut output = master.try_clone().expect("a second descriptor");
        let shown = Arc::new(Mutex::new(Vec::new()));
        let all = Arc::clone(&shown);
        let reader = thread::spawn(move || {
            let mut part = [0; 4096];
            // The read fails with EIO once no process has the terminal open.
            while let Ok(count @ 1..) = output.read(&mut part) {
                all.lock()
                    .expect("it only adds")
                    .extend_from_slice(&part[..count]);
            }
        });
        Self {
            child,
            master,
            shown,
            reader,
        }
    }

    pub fn press(&mut self, keys: &str) {
        self.master.write_all(keys.as_bytes()).expect("it is open");
    }

    /// Waits until the output contains `text`, and returns all output so far.
    pub fn await_text(&self, text: &str) -> String {
        wait_for(text, || Some(self.shown()).filter(|it| it.contains(text)))
    }

    /// Waits for the program to exit, and returns its status and output.
    pub fn end(mut self) -> (ExitStatus, String) {
        let status = self.child.wait().expect("ours");
        self.reader.join().expect("it only reads");
        let shown = self.shown.lock().expect("it only adds");
        (status, String::from_utf8_lossy(&shown).into_owned())
    }

    fn shown(&self) -> String {
        let shown = self.shown.lock().expect("it only adds");
        String::from_utf8_lossy(&shown).into_owned()
    }
}

/// Runs a program on a terminal with empty input, and returns its status and output.
pub fn run_on_terminal(command: Command) -> (ExitStatus, String) {
    let mut terminal = Terminal::start(command);
    terminal.press(END);
    terminal.end()
}
fn open() -> (OwnedFd, OwnedFd) {
    let (mut master, mut slave) = (-1, -1);
    let size = libc::winsize {
        ws_row: 40,
        ws_col: 120,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: both descriptors are valid for writes, and the size for reads; no name and no other
    // settings are asked for. Both descriptors are ours alone.
    unsafe {
        let (name, settings) = (std::ptr::null_mut(), std::ptr::null());
        let opened = libc::openpty(&mut master, &mut slave, name, settings, &size);
        assert_eq!(opened, 0, "{}", std::io::Error::last_os_error());
        // If the child inherited the master side, it would keep the terminal open.
        libc::fcntl(master, libc::F_SETFD, libc::FD_CLOEXEC);
        (OwnedFd::from_raw_fd(master), OwnedFd::from_raw_fd(slave))
    }
}
