//! Text tables with aligned columns.

use std::fmt;

use crate::escape;

/// Rows of text under headings; every column is as wide as its widest cell.
#[derive(Clone, Debug)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(headings: &[&str]) -> Self {
        Self {
            rows: vec![
                headings
                    .iter()
                    .map(|heading| (*heading).to_owned())
                    .collect(),
            ],
        }
    }

    /// Adds a row; one with fewer cells than there are headings leaves the rest empty. Control
    /// characters are escaped, so that a name cannot forge or hide a row.
    pub fn row(&mut self, mut cells: Vec<String>) {
        for cell in &mut cells {
            *cell = escape::name(cell);
        }
        self.rows.push(cells);
    }

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(|column| self.width(column)).collect();
        for (at, row) in self.rows.iter().enumerate() {
            let cells = row
                .iter()
                .zip(&widths)
                .map(|(cell, width)| format!("{cell:width$}"));
            let line = cells.collect::<Vec<_>>().join("  ");
            if at > 0 {
                writeln!(f)?;
            }
            write!(f, "  {}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Formats a figure for a table, with a dash if it is unknown.
pub fn cell(figure: Option<i64>) -> String {
    figure.map_or_else(|| "-".to_owned(), |it| it.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_cannot_begin_another_row() {
        let mut table = Table::new(&["a", "z"]);
        table.row(vec!["b\nc".to_owned(), "d".to_owned()]);

        assert_eq!(table.to_string(), "  a     z\n  b\\nc  d");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["a", "long heading", "z"]);
        table.row(vec!["value".to_owned(), "b".to_owned(), "c".to_owned()]);

        assert_eq!(
            table.to_string(),
            "  a      long heading  z\n  value  b             c"
        );
    }
}
