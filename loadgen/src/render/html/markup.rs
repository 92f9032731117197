//! Builds HTML. Markup can only be a literal or a chart, and every other string is escaped.

use crate::base::table::Cell;
use crate::render::plot::Svg;

/// A page that is being written.
#[derive(Default)]
pub struct Html(String);

impl Html {
    pub fn markup(&mut self, literal: &'static str) {
        self.0.push_str(literal);
    }

    /// Writes an element that contains text. `tag` may have attributes.
    pub fn element(&mut self, tag: &'static str, text: &str) {
        self.0.extend(["<", tag, ">"]);
        // Text is never the value of an attribute, so quotation marks need no escape.
        for character in text.chars() {
            match character {
                '<' => self.markup("&lt;"),
                '>' => self.markup("&gt;"),
                '&' => self.markup("&amp;"),
                other => self.0.push(other),
            }
        }
        let name = tag.split(' ').next().unwrap_or(tag);
        self.0.extend(["</", name, ">\n"]);
    }

    pub fn chart(&mut self, svg: &Svg) {
        self.0.extend(["<figure>", svg.as_str(), "</figure>\n"]);
    }

    /// Writes a table. The last cell of a short row spans the remaining columns.
    pub fn table(&mut self, headings: &[impl AsRef<str>], rows: &[Vec<Cell>]) {
        self.markup("<div class=\"table\"><table><thead><tr>");
        for heading in headings {
            self.element("th", heading.as_ref());
        }
        self.markup("</tr></thead><tbody>");
        for row in rows {
            self.markup("<tr>");
            for (column, cell) in row.iter().enumerate() {
                let is_last = column + 1 == row.len();
                self.cell(cell, if is_last { headings.len() - column } else { 1 });
            }
            self.markup("</tr>\n");
        }
        self.markup("</tbody></table></div>\n");
    }

    /// Writes a list of names and values.
    pub fn definitions(&mut self, entries: &[(impl AsRef<str>, String)]) {
        self.markup("<dl>");
        for (name, value) in entries {
            self.markup("<div>");
            self.element("dt", name.as_ref());
            self.element("dd", value);
            self.markup("</div>");
        }
        self.markup("</dl>\n");
    }

    pub fn finish(self) -> String {
        self.0
    }

    fn cell(&mut self, cell: &Cell, columns: usize) {
        self.0.push_str(&format!("<td colspan=\"{columns}\">"));
        self.element(if cell.is_problem { "mark" } else { "span" }, &cell.text);
        if let Some(note) = &cell.note {
            self.element("small", note);
        }
        self.markup("</td>");
    }
}
