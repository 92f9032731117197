//! The whole terminal, for a command that redraws it and reads single keys.

use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::sync::OnceLock;
use std::time::Duration;

/// Switches to the alternate screen, hides the cursor, and cuts long lines instead of wrapping.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &[u8] = b"\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The terminal's settings before the first `Screen::enter`.
static ORIGINAL: OnceLock<libc::termios> = OnceLock::new();

/// The terminal on standard input and output. It is restored on drop, and when SIGHUP, SIGINT,
/// SIGQUIT or SIGTERM ends the process. Ctrl-C arrives as a key.
#[derive(Debug)]
pub struct Screen(());

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScreenSize {
    pub rows: usize,
    pub columns: usize,
}

impl Screen {
    /// Turns off echo and line editing, and switches to the alternate screen.
    ///
    /// # Errors
    /// Standard input is no terminal.
    pub fn enter() -> io::Result<Self> {
        let mut current = MaybeUninit::<libc::termios>::zeroed();
        // SAFETY: the pointer is to a `termios`, which the call fills.
        if unsafe { libc::tcgetattr(libc::STDIN_FILENO, current.as_mut_ptr()) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: a `termios` has only integers, and all are initialised.
        let mut raw = *ORIGINAL.get_or_init(|| unsafe { current.assume_init() });
        for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM] {
            // SAFETY: the handler makes only async-signal-safe calls.
            unsafe { libc::signal(signal, on_signal as *const () as libc::sighandler_t) };
        }
        raw.c_lflag &= !(libc::ECHO | libc::ICANON | libc::ISIG | libc::IEXTEN);
        raw.c_cc[libc::VMIN] = 1;
        raw.c_cc[libc::VTIME] = 0;
        // SAFETY: the pointer is to a `termios`, which the call only reads.
        if unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, &raw) } != 0 {
            return Err(io::Error::last_os_error());
        }
        write(ENTER);
        Ok(Self(()))
    }

    /// Returns the present size, or 24 by 80 if the terminal reports none.
    pub fn size(&self) -> ScreenSize {
        // SAFETY: all zero is a valid `winsize`, and it is valid for writes.
        let size = unsafe {
            let mut size: libc::winsize = std::mem::zeroed();
            libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &raw mut size);
            size
        };
        let or = |found: u16, default| if found == 0 { default } else { found.into() };
        ScreenSize {
            rows: or(size.ws_row, 24),
            columns: or(size.ws_col, 80),
        }
    }

    /// Waits up to `timeout` for keys, and returns their bytes.
    ///
    /// # Errors
    /// The terminal is closed.
    pub fn read_keys(&self, timeout: Duration) -> io::Result<Vec<u8>> {
        let mut input = libc::pollfd {
            fd: libc::STDIN_FILENO,
            events: libc::POLLIN,
            revents: 0,
        };
        let timeout_ms = timeout.as_millis().try_into().unwrap_or(i32::MAX);
        // SAFETY: the pointer is to one `pollfd`.
        if unsafe { libc::poll(&raw mut input, 1, timeout_ms) } <= 0 {
            return Ok(Vec::new());
        }
        let mut keys = [0u8; 256];
        // SAFETY: `keys` is valid for writes of its length.
        let count = unsafe { libc::read(input.fd, keys.as_mut_ptr().cast(), keys.len()) };
        match usize::try_from(count) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => Ok(keys[..count].to_vec()),
            Err(_) => Err(io::Error::last_os_error()),
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the terminal. Safe inside a signal handler.
fn restore() {
    if let Some(original) = ORIGINAL.get() {
        // SAFETY: the pointer is to a `termios`, which the call only reads.
        unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, original) };
        write(LEAVE);
    }
}

fn write(sequence: &[u8]) {
    // SAFETY: `sequence` is valid for reads of its length. It fails only if the terminal is gone.
    unsafe {
        libc::write(
            libc::STDOUT_FILENO,
            sequence.as_ptr().cast(),
            sequence.len(),
        )
    };
}

extern "C" fn on_signal(signal: libc::c_int) {
    restore();
    // SAFETY: this only restores the default action and raises the signal.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}
