//! A table of results, for the terminal and for HTML.

use std::fmt;

use super::statistics::Spread;

#[derive(Default)]
pub struct Table {
    pub headings: Vec<String>,
    /// The last cell of a short row spans the remaining columns.
    pub rows: Vec<Vec<Cell>>,
    /// Sentences that explain the table.
    pub notes: Vec<String>,
}

#[derive(Default)]
pub struct Cell {
    pub text: String,
    /// Smaller text below, such as the range of a median.
    pub note: Option<String>,
    /// Whether the text says why there is no figure, or that a figure is bad.
    pub is_problem: bool,
}

impl Cell {
    pub fn new(text: impl ToString) -> Self {
        Self {
            text: text.to_string(),
            ..Self::default()
        }
    }

    pub fn problem(text: impl ToString) -> Self {
        Self {
            is_problem: true,
            ..Self::new(text)
        }
    }

    /// Formats a median, with its range if the rounds differ.
    pub fn median(spread: Option<Spread>, format: fn(f64) -> String) -> Self {
        let cell = |it: Spread| Self::new(format(it.median)).with_note(it.range(format));
        spread.map_or_else(|| Self::new("-"), cell)
    }

    pub fn with_note(self, note: Option<String>) -> Self {
        Self { note, ..self }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = vec![Vec::from_iter(self.headings.iter().map(String::as_str))];
        for row in &self.rows {
            lines.push(row.iter().map(|it| it.text.as_str()).collect());
            if row.iter().any(|it| it.note.is_some()) {
                let notes = row.iter().map(|it| it.note.as_deref().unwrap_or_default());
                lines.push(notes.collect());
            }
        }
        // The last cell of a line may be as long as it likes.
        let width = |column: usize| {
            let cells = lines.iter().filter(|line| column + 1 < line.len());
            cells.map(|line| line[column].chars().count()).max()
        };
        let widths = Vec::from_iter((0..self.headings.len()).map(|it| width(it).unwrap_or(0)));
        for line in &lines {
            let cells = line.iter().zip(&widths);
            let cells = Vec::from_iter(cells.map(|(text, width)| format!("{text:<width$}")));
            writeln!(f, "{}", cells.join("  ").trim_end())?;
        }
        self.notes.iter().try_for_each(|it| writeln!(f, "{it}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_with_notes_below_and_a_short_row_widens_none() {
        let noted = Cell::new("1").with_note(Some("0 to 2".to_owned()));
        let table = Table {
            headings: ["size", "p50", "p99"].map(str::to_owned).to_vec(),
            rows: vec![
                vec![Cell::new("größer"), noted, Cell::new("3")],
                vec![Cell::new("a"), Cell::problem("overloaded, kept 60 %")],
            ],
            notes: vec!["Medians.".to_owned()],
        };

        let expected = "size    p50     p99\ngrößer  1       3\n        0 to 2\n\
                        a       overloaded, kept 60 %\nMedians.\n";
        assert_eq!(table.to_string(), expected);
    }
}
