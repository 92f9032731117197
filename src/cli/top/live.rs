//! Redraws the screen until the user quits. A second thread reads the API, so that keys work while
//! the console does not respond.

use std::io::Write;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::api::Api;
use super::render;
use super::view::View;
use crate::{Failure, stdout_failure};
use thalweg_runtime::Screen;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How often the screen looks for new figures and for a new size.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long quitting waits for the logout.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(1);
/// The most rows that the API returns.
const ROWS_MAX: usize = 1_000;

/// A view, and how many rows of each list it can show.
type Selection = (View, usize);
type Update = Result<Value, Failure>;

pub fn run(api: Api, view: View, snapshot: Value) -> Result<(), Failure> {
    let url = api.url().to_owned();
    let (selections, selected) = mpsc::channel();
    let (updates, updated) = mpsc::channel();
    thread::spawn(move || refresh(api, &selected, &updates));
    let ended = show(&url, view, snapshot, selections, &updated);
    // The thread logs out and ends, now that the selections have.
    while updated.recv_timeout(LOGOUT_TIMEOUT).is_ok() {}
    ended
}

/// Reads the figures each second, and at once for a new selection.
fn refresh(mut api: Api, selections: &Receiver<Selection>, updates: &Sender<Update>) {
    let mut next = selections.recv().ok();
    while let Some(selection) = next {
        let (view, rows) = selections.try_iter().last().unwrap_or(selection);
        let started = Instant::now();
        // If the receiver is gone, so is the sender of the selections, which ends the loop.
        let _ = updates.send(api.snapshot(&view, rows));
        let wait = match view.is_paused {
            true => Duration::MAX,
            false => REFRESH_INTERVAL.saturating_sub(started.elapsed()),
        };
        next = match selections.recv_timeout(wait) {
            Ok(selection) => Some(selection),
            Err(RecvTimeoutError::Timeout) => Some((view, rows)),
            Err(RecvTimeoutError::Disconnected) => None,
        };
    }
}

fn show(
    url: &str,
    mut view: View,
    mut snapshot: Value,
    selections: Sender<Selection>,
    updates: &Receiver<Update>,
) -> Result<(), Failure> {
    let unusable = |error| Failure::failed(format!("cannot use the terminal: {error}; try --once"));
    let screen = Screen::enter().map_err(unusable)?;
    let (mut selected, mut drawn) = (None, String::new());
    let (mut updated_at, mut trouble) = (Instant::now(), None);
    while !view.has_quit {
        let size = screen.size();
        let selection = (view.clone(), size.rows.min(ROWS_MAX));
        if selected.as_ref() != Some(&selection) {
            selected = Some(selection.clone());
            // The receiver lives as long as this sender, unless its thread has panicked.
            let _ = selections.send(selection);
        }
        for update in updates.try_iter() {
            match update {
                Ok(new) => (snapshot, updated_at, trouble) = (new, Instant::now(), None),
                Err(failure) if failure.is_retriable() => trouble = Some(failure.message),
                Err(failure) => return Err(failure),
            }
        }
        let status = status(url, &view, updated_at.elapsed(), trouble.as_deref());
        let frame = render::frame(&snapshot, &view, &status, size);
        if frame != drawn {
            let mut out = std::io::stdout().lock();
            let written = out.write_all(frame.as_bytes()).and_then(|()| out.flush());
            written.map_err(stdout_failure)?;
            drawn = frame;
        }
        let keys = screen.read_keys(POLL_INTERVAL).map_err(unusable)?;
        view.on_keys(&String::from_utf8_lossy(&keys));
    }
    Ok(())
}

/// Returns the first line, which says if the figures are old.
fn status(url: &str, view: &View, age: Duration, trouble: Option<&str>) -> String {
    let seconds = age.as_secs();
    match trouble {
        Some(why) => format!("Figures are {seconds} s old: {why}"),
        None if view.is_paused => format!("thalweg top  {url}  paused"),
        None if age > 3 * REFRESH_INTERVAL => format!("Figures are {seconds} s old: waiting"),
        None => format!("thalweg top  {url}"),
    }
}
