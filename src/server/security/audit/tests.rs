use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use super::super::fixtures::{Scratch, wait_until};
use super::*;

fn event(event: AuditKind, principal: &str) -> AuditEvent {
    AuditEvent {
        event,
        principal: Some(principal.to_owned()),
        host: [127, 0, 0, 1].into(),
        via: "PLAIN".to_owned(),
        operation: None,
        resource: None,
        detail: None,
    }
}

/// Returns the event and the count of each line.
fn lines(path: &str) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let summary = |line: &str| {
        let line: Value = serde_json::from_str(line).expect(line);
        format!(
            "{} {}",
            line["event"].as_str().expect("text"),
            line["count"]
        )
    };
    text.lines().map(summary).collect()
}

#[test]
fn repeats_are_folded_except_changes_and_all_is_written_at_the_close() {
    let scratch = Scratch::new("audit-fold");
    let path = scratch.path("audit.log");
    let (log, writer, queue) = AuditLog::new(Path::new(&path), 100).expect("a file");
    for kind in [AuditKind::Denied; 5]
        .into_iter()
        .chain([AuditKind::Changed; 2])
    {
        log.record(WallMs(1_500), event(kind, "User:a\n\"b"));
    }

    std::thread::spawn(move || writer.run(&queue));
    log.close();

    assert_eq!(
        lines(&path),
        ["denied 1", "changed 1", "changed 1", "denied 4"]
    );
    let text = std::fs::read_to_string(&path).expect("a file");
    assert!(text.starts_with(r#"{"time":"1970-01-01T00:00:01.500Z","event":"#));
    let mode = std::fs::metadata(&path)
        .expect("a file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_full_queue_drops_events_and_the_log_says_how_many() {
    let scratch = Scratch::new("audit-full");
    let path = scratch.path("audit.log");
    let (log, writer, queue) = AuditLog::new(Path::new(&path), 2).expect("a file");

    for user in 0..5 {
        log.record(wall_time(), event(AuditKind::Login, &user.to_string()));
    }
    log.record_lost(10);
    drop(log);
    writer.run(&queue);

    assert_eq!(lines(&path), ["login 1", "login 1", "lost 13"]);
}

#[test]
fn the_log_follows_a_rotation_and_counts_what_it_could_not_write() {
    let scratch = Scratch::new("audit-rotation");
    let (path, rotated) = (scratch.path("audit.log"), scratch.path("audit.log.1"));
    let log = AuditLog::open(Path::new(&path)).expect("a file");
    log.record(wall_time(), event(AuditKind::Login, "a"));
    wait_until("the first line", || !lines(&path).is_empty());

    std::fs::rename(&path, &rotated).expect("ours");
    std::fs::create_dir(&path).expect("an obstacle");
    log.record(wall_time(), event(AuditKind::Denied, "b"));
    wait_until("the loss", || log.lost.load(Ordering::Relaxed) == 1);
    std::fs::remove_dir(&path).expect("ours");
    log.record(wall_time(), event(AuditKind::Admin, "c"));
    log.close();

    assert_eq!(lines(&rotated), ["login 1"]);
    let mut lines = lines(&path);
    lines.sort();
    assert_eq!(lines, ["admin 1", "lost 1"]);
}
