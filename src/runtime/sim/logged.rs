//! Captures log output in tests.

use std::io::{Result, Write};
use std::sync::LazyLock;
use std::sync::mpsc::{Sender, channel};

use tracing::{Dispatch, Level};

/// A second subscriber, which discards everything. With only one, `tracing` caches the first
/// logging thread's lack of interest for all threads, and a test would miss that line.
static SINK: LazyLock<Dispatch> = LazyLock::new(|| {
    let logs = tracing_subscriber::fmt().with_writer(std::io::sink);
    Dispatch::new(logs.finish())
});

struct ChannelWriter(Sender<Vec<u8>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        // The receiver may have been dropped.
        let _ = self.0.send(bytes.to_vec());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Returns the lines that this thread logs during `act`.
///
/// # Panics
/// If the output is not UTF-8.
pub fn logged(act: impl FnOnce()) -> Vec<String> {
    logged_at(Level::INFO, act)
}

/// Returns the lines that this thread logs during `act` at log level `level`.
///
/// # Panics
/// If the output is not UTF-8.
pub fn logged_at(level: Level, act: impl FnOnce()) -> Vec<String> {
    LazyLock::force(&SINK);
    let (sender, output) = channel();
    let logs = tracing_subscriber::fmt().with_writer(move || ChannelWriter(sender.clone()));
    let logs = logs.with_ansi(false).with_max_level(level).finish();
    tracing::subscriber::with_default(logs, act);
    let output: Vec<u8> = output.try_iter().flatten().collect();
    let text = String::from_utf8(output).expect("it is text");
    text.lines().map(str::to_owned).collect()
}
