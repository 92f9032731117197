//! Writes a Markdown table without its empty columns.

/// Appends a table. A column after the first `kept_columns` is left out if it has only dashes.
pub fn write(head: &[&str], rows: &[Vec<String>], kept_columns: usize, out: &mut String) {
    let is_shown = |at: &usize| *at < kept_columns || rows.iter().any(|row| row[*at] != "-");
    let columns: Vec<usize> = (0..head.len()).filter(is_shown).collect();
    write_row(columns.iter().map(|at| head[*at]), out);
    out.push_str(&"|---".repeat(columns.len()));
    out.push_str("|\n");
    for row in rows {
        write_row(columns.iter().map(|at| row[*at].as_str()), out);
    }
}

fn write_row<'a>(cells: impl Iterator<Item = &'a str>, out: &mut String) {
    for cell in cells {
        out.push_str("| ");
        if !cell.is_empty() {
            out.push_str(cell);
            out.push(' ');
        }
    }
    out.push_str("|\n");
}
