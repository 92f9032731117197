//! Turns the API's responses into text. Clients choose names, so no name reaches the terminal with
//! a control character.

use serde_json::Value;

use super::columns::{Kind, Section, text};
use super::view::{KEYS, Sort, View};
use crate::table::Table;
use thalweg_runtime::ScreenSize;

const BOLD: &str = "\x1b[1m";
const REVERSE: &str = "\x1b[7m";
const RESET: &str = "\x1b[0m";
/// The lines of a list besides its table: a blank one, and its title.
const LIST_FRAME_LINES: usize = 2;
/// What separates columns, figures and keys.
const GAP: &str = "  ";
const UNLIMITED: ScreenSize = ScreenSize {
    rows: usize::MAX,
    columns: usize::MAX,
};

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

pub fn once(snapshot: &Value, view: &View) -> String {
    let mut lines = overview(&snapshot["overview"]);
    for section in view.sections() {
        lines.push(String::new());
        lines.extend(list(snapshot, view, section, UNLIMITED));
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
    let wanted = Vec::from_iter(sections.iter().map(|it| (*it, rows(snapshot, *it).len())));
    let headings = wanted.iter().filter(|(_, rows)| *rows > 0).count();
    let taken = lines.len() + 1 + LIST_FRAME_LINES * sections.len() + headings;
    for (section, rows) in sections
        .iter()
        .zip(share(&wanted, size.rows.saturating_sub(taken)))
    {
        let title = if *section == view.selected {
            REVERSE
        } else {
            BOLD
        };
        let styles = [title, BOLD].into_iter().chain(std::iter::repeat(""));
        lines.push(("", String::new()));
        lines.extend(styles.zip(list(snapshot, view, *section, ScreenSize { rows, ..size })));
    }
    lines.resize(size.rows.saturating_sub(1), ("", String::new()));
    lines.push((REVERSE, footer(view)));
    let has_styles = crate::has_colours(&std::io::stdout());
    let lines = lines.iter().map(|(style, line)| {
        let line = shorten(line, size.columns);
        // The line is erased first: afterwards, that would also erase its last column.
        match *style {
            style if has_styles && !style.is_empty() => format!("\x1b[K{style}{line}{RESET}"),
            _ => format!("\x1b[K{line}"),
        }
    });
    format!("\x1b[H{}", lines.collect::<Vec<_>>().join("\r\n"))
}

/// Shortens a line to `width` characters, at a gap if it has one: part of a figure would mislead.
fn shorten(line: &str, width: usize) -> &str {
    let Some((end, _)) = line.char_indices().nth(width) else {
        return line;
    };
    let gaps = line.match_indices(GAP).map(|(at, _)| at);
    let gap = gaps.filter(|at| (1..=end).contains(at)).last();
    &line[..gap.unwrap_or(end)]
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
/// The nodes first get up to half: the other lists are rankings, but any node may be the bad one.
fn share(wanted: &[(Section, usize)], free: usize) -> Vec<usize> {
    let reserved = |(section, rows): &(Section, usize)| match section {
        Section::Nodes => free.div_ceil(2).min(*rows),
        _ => 0,
    };
    let mut given: Vec<usize> = wanted.iter().map(reserved).collect();
    for _ in given.iter().sum()..free {
        let needy = (0..wanted.len()).filter(|list| given[*list] < wanted[*list].1);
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

/// Returns the title of a list, its headings, and the rows and columns that fit into `room`.
fn list(snapshot: &Value, view: &View, section: Section, room: ScreenSize) -> Vec<String> {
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
    let rows = &rows[..rows.len().min(room.rows)];
    let mut title = match rows.len() as u64 {
        shown if shown < total => format!("{title}: {shown} of {total}"),
        _ => format!("{title}: {total}"),
    };
    let (table, shown) = fitted_table(section, rows, view.sort(section), room.columns);
    let all = section.columns().len();
    if shown < all {
        title += &format!("{GAP}({shown} of {all} columns)");
    }
    std::iter::once(title)
        .chain(table.lines().map(str::to_owned))
        .collect()
}

/// Drops columns until the table fits into `width`, and returns it with its number of columns. The
/// first and the sorted column always stay, so that sorting reaches every column.
fn fitted_table(section: Section, rows: &[Value], sort: Sort, width: usize) -> (String, usize) {
    let columns = section.columns();
    let heading = |index: &usize| match (columns[*index].heading, sort.is_descending) {
        (heading, _) if *index != sort.column => heading.to_owned(),
        (heading, true) => format!("{heading} v"),
        (heading, false) => format!("{heading} ^"),
    };
    let mut shown: Vec<usize> = (0..columns.len()).collect();
    loop {
        let headings: Vec<String> = shown.iter().map(heading).collect();
        let mut table = Table::new(&Vec::from_iter(headings.iter().map(String::as_str)));
        for row in rows {
            table.row(shown.iter().map(|it| columns[*it].text(row)).collect());
        }
        let table = table.to_string();
        let fits = table.lines().all(|line| line.chars().count() <= width);
        let optional = shown[1..].iter().copied().filter(|it| *it != sort.column);
        match optional.max_by_key(|it| (columns[*it].is_minor, *it)) {
            Some(dropped) if !fits => shown.retain(|it| *it != dropped),
            _ => return (table, shown.len()),
        }
    }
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

    fn busy_cluster() -> Value {
        let row = json!({
            "node": 1, "name": "metrics.host", "is_ready": true, "is_controller": true,
            "in_bytes_per_second": 1_015_194, "out_bytes_per_second": 1_015_194,
            "stored_bytes": 1_015_194, "flush_mean_seconds": 0.001_25, "connections": 12_345,
        });
        let list = |count| json!({ "rows": vec![&row; count] });
        json!({
            "overview": row,
            "nodes": list(3), "topics": list(9), "groups": list(9), "clients": list(9),
        })
    }

    fn plain_frame(snapshot: &Value, view: &View, size: ScreenSize) -> String {
        let sequences = ["\x1b[H", "\x1b[K", BOLD, REVERSE, RESET].iter();
        sequences.fold(frame(snapshot, view, "top", size), |text, it| {
            text.replace(it, "")
        })
    }

    #[test]
    fn a_narrow_screen_shows_only_whole_figures_and_headings() {
        let (snapshot, view) = (busy_cluster(), View::new(None, String::new()));
        let cells = |columns| {
            let frame = plain_frame(&snapshot, &view, ScreenSize { rows: 24, columns });
            let cells = frame.lines().flat_map(|line| line.split(GAP));
            Vec::from_iter(cells.map(|it| it.trim().to_owned()))
        };
        let whole = cells(200);

        for columns in 30..120 {
            for cell in cells(columns).iter().filter(|it| !it.ends_with("columns)")) {
                assert!(whole.contains(cell), "{cell:?} in {columns} columns");
            }
        }
    }

    #[test]
    fn a_standard_terminal_shows_three_nodes_every_list_and_the_sorted_column() {
        let mut view = View::new(None, String::new());
        let size = ScreenSize {
            rows: 24,
            columns: 80,
        };

        let first = plain_frame(&busy_cluster(), &view, size);
        view.on_keys("1<");
        let sorted = plain_frame(&busy_cluster(), &view, size);

        for text in [
            "Nodes: 3  (7 of 10 columns)",
            "1.25 ms",
            "Clients: 1 of 9",
            KEYS,
        ] {
            assert!(first.contains(text), "{text}\n{first}");
        }
        assert!(sorted.contains("connections v"), "{sorted}");
    }

    #[test]
    fn names_are_escaped_and_numbers_are_exact() {
        let text = once(&snapshot(), &View::new(None, String::new()));
        let json = crate::escape::lines(&snapshot().to_string());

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
            let frame = plain_frame(&snapshot(), &view, ScreenSize { rows, columns });

            assert_eq!(frame.split("\r\n").count(), rows);
            assert!(frame.lines().all(|line| line.len() <= columns), "{frame}");
            assert!(rows < 24 || frame.contains("\nClients:"), "{frame}");
        }
    }
}
