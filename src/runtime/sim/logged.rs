//! What a broker logs, for tests of it.

use std::io::{Result, Write};
use std::sync::LazyLock;
use std::sync::mpsc::{Sender, channel};

use tracing::{Dispatch, Level};

/// A second subscriber, which throws everything away. As long as there is only one, `tracing` asks
/// just the thread that logs a line first whether anybody wants it, and remembers a no for all
/// threads: a test would then miss that line.
static ANOTHER: LazyLock<Dispatch> = LazyLock::new(|| {
    let logs = tracing_subscriber::fmt().with_writer(std::io::sink);
    Dispatch::new(logs.finish())
});

struct Ear(Sender<Vec<u8>>);

impl Write for Ear {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        // Who listens no more misses nothing.
        let _ = self.0.send(bytes.to_vec());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// The lines that this thread logs while it acts.
///
/// # Panics
/// They are no text.
pub fn logged(act: impl FnOnce()) -> Vec<String> {
    logged_at(Level::INFO, act)
}

/// As `logged`, for a broker whose log level is `level`.
///
/// # Panics
/// The lines are no text.
pub fn logged_at(level: Level, act: impl FnOnce()) -> Vec<String> {
    LazyLock::force(&ANOTHER);
    let (ear, said) = channel();
    let logs = tracing_subscriber::fmt().with_writer(move || Ear(ear.clone()));
    let logs = logs.with_ansi(false).with_max_level(level).finish();
    tracing::subscriber::with_default(logs, act);
    let said: Vec<u8> = said.try_iter().flatten().collect();
    let text = String::from_utf8(said).expect("it is text");
    text.lines().map(str::to_owned).collect()
}
