//! Turns the API's responses into text. Clients choose names, so no name reaches the terminal with
//! a control character.

use serde_json::Value;

use super::columns::{Column, Kind, Section, text};
use super::view::{KEYS, View};
use crate::table::Table;
use thalweg_runtime::ScreenSize;

const BOLD: &str = "\x1b[1m";
const REVERSE: &str = "\x1b[7m";
const RESET: &str = "\x1b[0m";
/// The lines of a list besides its rows: a blank one, its title, and its headings.
const LIST_FRAME_LINES: usize = 3;

/// Escapes characters that are not printable, such as those that reorder text.
pub fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        match letter {
            '\'' | '"' | '\\' => escaped.push(letter),
            _ => escaped.extend(letter.escape_debug()),
        }
    }
    escaped
}

/// Formats JSON. It also escapes DEL and the C1 controls, which JSON allows and terminals obey.
pub fn json(snapshot: &Value) -> String {
    let mut escaped = String::new();
    for letter in snapshot.to_string().chars() {
        match letter {
            '\u{7f}'..='\u{9f}' => escaped += &format!("\\u{:04x}", u32::from(letter)),
            _ => escaped.push(letter),
        }
    }
    escaped
}

pub fn once(snapshot: &Value, view: &View) -> String {
    let mut lines = overview(&snapshot["overview"]);
    for section in view.sections() {
        lines.push(String::new());
        lines.extend(list(snapshot, view, section, usize::MAX));
    }
    lines.join("\n")
}

/// Returns the sequence that redraws the whole screen. `status` is its first line.
pub fn frame(snapshot: &Value, view: &View, status: &str, size: ScreenSize) -> String {
    let mut lines = vec![(BOLD, status.to_owned())];
    lines.extend(
        overview(&snapshot["overview"])
            .into_iter()
            .map(|it| ("", it)),
    );
    let sections = view.sections();
    let free = (size.rows).saturating_sub(lines.len() + 1 + LIST_FRAME_LINES * sections.len());
    let wanted = sections.iter().map(|it| rows(snapshot, *it).len());
    for (section, count) in sections.iter().zip(share(wanted.collect(), free)) {
        let title = if *section == view.selected {
            REVERSE
        } else {
            BOLD
        };
        let styles = [title, BOLD].into_iter().chain(std::iter::repeat(""));
        lines.push(("", String::new()));
        lines.extend(styles.zip(list(snapshot, view, *section, count)));
    }
    lines.resize(size.rows.saturating_sub(1), ("", String::new()));
    lines.push((REVERSE, footer(view)));
    let has_styles = crate::has_colours(&std::io::stdout());
    let lines = lines.iter().map(|(style, line)| {
        let line: String = line.chars().take(size.columns).collect();
        // The line is erased first: afterwards, that would also erase its last column.
        match *style {
            style if has_styles && !style.is_empty() => format!("\x1b[K{style}{line}{RESET}"),
            _ => format!("\x1b[K{line}"),
        }
    });
    format!("\x1b[H{}", lines.collect::<Vec<_>>().join("\r\n"))
}

fn footer(view: &View) -> String {
    let filter = escape(&view.filter);
    match view.is_editing_filter {
        true => format!("Filter: {filter}_  (Enter keeps it, Esc clears it)"),
        false if filter.is_empty() => KEYS.to_owned(),
        false => format!("Filter: {filter}  (Esc clears it)  {KEYS}"),
    }
}

/// Divides `free` lines evenly among lists, and gives those that a list does not need to the rest.
fn share(wanted: Vec<usize>, free: usize) -> Vec<usize> {
    let mut given = vec![0; wanted.len()];
    for _ in 0..free {
        let needy = (0..wanted.len()).filter(|list| given[*list] < wanted[*list]);
        match needy.min_by_key(|list| given[*list]) {
            Some(list) => given[list] += 1,
            None => break,
        }
    }
    given
}

fn overview(overview: &Value) -> Vec<String> {
    let figure = |kind, field: &str| text(kind, &overview[field]);
    let traffic = |side| {
        let records = figure(Kind::Rate, &format!("{side}_records_per_second"));
        let bytes = figure(Kind::Bytes, &format!("{side}_bytes_per_second"));
        format!("{records} records/s, {bytes}/s")
    };
    let mut lines = vec![
        format!("In {}   Out {}", traffic("in"), traffic("out")),
        format!(
            "Produce p99 {}   Fetch p99 {}   Largest lag {}   Stored {}",
            figure(Kind::Seconds, "produce_p99_seconds"),
            figure(Kind::Seconds, "fetch_p99_seconds"),
            figure(Kind::Seconds, "max_lag_seconds"),
            figure(Kind::Bytes, "stored_bytes"),
        ),
    ];
    let silent = overview["silent_nodes"].as_array().into_iter().flatten();
    let silent: Vec<String> = silent.map(|node| text(Kind::Exact, node)).collect();
    if !silent.is_empty() {
        lines.push(format!(
            "Silent, and missing from the rates and latencies: node {}",
            silent.join(", ")
        ));
    }
    lines
}

fn rows(snapshot: &Value, section: Section) -> &[Value] {
    let rows = snapshot[section.route()]["rows"].as_array();
    rows.map_or(&[], Vec::as_slice)
}

/// Returns the title of a list, its headings, and up to `count` rows.
fn list(snapshot: &Value, view: &View, section: Section, count: usize) -> Vec<String> {
    let (title, rows) = (section.title(), rows(snapshot, section));
    let total = match snapshot.get(section.route()) {
        None => return vec![format!("{title}: loading")],
        Some(Value::Null) => {
            return vec![format!(
                "{title}: this needs the permission Describe on the cluster"
            )];
        }
        Some(_) if rows.is_empty() && !view.filter.is_empty() => {
            let filter = escape(&view.filter);
            return vec![format!("{title}: nothing matches the filter '{filter}'")];
        }
        Some(_) if rows.is_empty() => return vec![format!("{title}: none")],
        Some(list) => list["total"].as_u64().unwrap_or(rows.len() as u64),
    };
    let sort = view.sort(section);
    let heading = |(index, column): (usize, &Column)| match sort.is_descending {
        _ if index != sort.column => column.heading.to_owned(),
        true => format!("{} v", column.heading),
        false => format!("{} ^", column.heading),
    };
    let headings: Vec<String> = section.columns().iter().enumerate().map(heading).collect();
    let mut table = Table::new(&Vec::from_iter(headings.iter().map(String::as_str)));
    for row in rows.iter().take(count) {
        table.row(section.columns().iter().map(|it| it.text(row)).collect());
    }
    let title = match rows.len().min(count) as u64 {
        shown if shown < total => format!("{title}: {shown} of {total}"),
        _ => format!("{title}: {total}"),
    };
    let table = table.to_string();
    std::iter::once(title)
        .chain(table.lines().map(str::to_owned))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn snapshot() -> Value {
        let name = "a\x1b]0;b\x07\n\u{9b}\u{202e}";
        let group = json!({ "name": name, "lag_records": "9007199254740993", "lag_seconds": 90 });
        let node = json!({ "node": 2, "is_silent": true, "age_seconds": 7, "shards": [] });
        json!({
            "overview": { "silent_nodes": [2] },
            "nodes": { "rows": [node] },
            "topics": { "total": 70, "rows": vec![json!({ "name": "t".repeat(249) }); 50] },
            "groups": { "total": 1, "rows": [group] },
            "clients": null,
        })
    }

    #[test]
    fn names_are_escaped_and_numbers_are_exact() {
        let text = once(&snapshot(), &View::new(None, String::new()));
        let json = json(&snapshot());

        for expected in [
            r"a\u{1b}]0;b\u{7}\n\u{9b}\u{202e}  9007199254740993  90.0 s",
            "missing from the rates and latencies: node 2",
            "silent for 7.0 s",
            "Topics: 50 of 70",
            "Clients: this needs the permission Describe",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
        assert!(!json.contains(char::is_control), "{json}");
        assert_eq!(json.parse::<Value>().unwrap(), snapshot());
    }

    #[test]
    fn a_frame_fills_a_screen_of_any_size_exactly() {
        let view = View::new(None, String::new());
        for (rows, columns) in [(1, 1), (5, 200), (24, 80), (100, 40)] {
            let mut frame = frame(&snapshot(), &view, "top", ScreenSize { rows, columns });

            for sequence in ["\x1b[H", "\x1b[K", BOLD, REVERSE, RESET] {
                frame = frame.replace(sequence, "");
            }
            assert_eq!(frame.split("\r\n").count(), rows);
            assert!(frame.lines().all(|line| line.len() <= columns), "{frame}");
            assert!(rows < 24 || frame.contains("\nClients:"), "{frame}");
        }
    }
}
