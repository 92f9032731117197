//! Reads a password from a terminal.

use std::io::{self, BufRead, ErrorKind};
use std::mem::MaybeUninit;

/// Prints `prompt` on standard error, and reads one line from the terminal on standard input
/// without showing it. Returns the line without its ending.
///
/// # Errors
/// Standard input is no terminal, or the line is not UTF-8. `Interrupted` after Ctrl-C.
pub fn read_hidden_line(prompt: &str) -> io::Result<String> {
    let mut original = MaybeUninit::<libc::termios>::zeroed();
    // SAFETY: the pointer is to a `termios`, which the call fills.
    if unsafe { libc::tcgetattr(libc::STDIN_FILENO, original.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: a `termios` has only integers, and all are initialised.
    let original = unsafe { original.assume_init() };
    let interrupt = original.c_cc[libc::VINTR];
    let mut hidden = original;
    // Ctrl-C ends the line instead of the process, which would leave the terminal without echo.
    hidden.c_lflag = hidden.c_lflag & !(libc::ECHO | libc::ISIG) | libc::ICANON | libc::ECHONL;
    hidden.c_cc[libc::VEOL] = interrupt;
    configure(&hidden)?;
    eprint!("{prompt}");
    let mut input = io::stdin().lock();
    // A terminal in canonical mode returns one line for each read.
    let line = input.fill_buf().map(<[u8]>::to_vec);
    configure(&original)?;
    let mut line = line?;
    input.consume(line.len());
    if line.pop_if(|last| *last == b'\n').is_none() {
        eprintln!();
    }
    if line.last() == Some(&interrupt) {
        return Err(ErrorKind::Interrupted.into());
    }
    String::from_utf8(line).map_err(|_| ErrorKind::InvalidData.into())
}

fn configure(settings: &libc::termios) -> io::Result<()> {
    // SAFETY: the pointer is to a `termios`, which the call only reads.
    match unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, settings) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
