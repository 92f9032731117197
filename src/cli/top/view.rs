//! What the user has selected, and the keys that change it.

use super::columns::{Kind, Section};

pub const KEYS: &str = "q quit  1-4 select  Enter zoom  < > sort  r reverse  / filter  p pause";

const CTRL_C: char = '\u{3}';
const ESCAPE: char = '\u{1b}';
const FILTER_BYTES_MAX: usize = 249;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sort {
    pub column: usize,
    pub is_descending: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The list to which the keys apply.
    pub selected: Section,
    /// Whether only the selected list is shown.
    is_zoomed: bool,
    sorts: [Sort; 4],
    pub filter: String,
    pub is_editing_filter: bool,
    pub is_paused: bool,
    pub has_quit: bool,
}

impl View {
    /// Creates a view with the busiest topics and clients, and the groups that lag most, on top.
    pub fn new(only: Option<Section>, filter: String) -> Self {
        let first = |section| sort_by(section, usize::from(section != Section::Nodes));
        Self {
            selected: only.unwrap_or(Section::Topics),
            is_zoomed: only.is_some(),
            sorts: Section::ALL.map(first),
            filter,
            is_editing_filter: false,
            is_paused: false,
            has_quit: false,
        }
    }

    pub fn sections(&self) -> Vec<Section> {
        let is_shown = |section: &Section| !self.is_zoomed || *section == self.selected;
        Section::ALL.into_iter().filter(is_shown).collect()
    }

    pub fn sort(&self, section: Section) -> Sort {
        self.sorts[section as usize]
    }

    /// Applies what a terminal has sent.
    pub fn on_keys(&mut self, keys: &str) {
        let mut keys = keys.chars().peekable();
        while let Some(key) = keys.next() {
            if key == ESCAPE && keys.next_if(|next| "[O".contains(*next)).is_some() {
                // A special key: its sequence ends with a letter or a tilde (ECMA-48).
                match keys.find(|last| ('@'..='~').contains(last)) {
                    Some('A') => self.select(Section::ALL.len() - 1),
                    Some('B') => self.select(1),
                    Some('C') => self.on_command('>'),
                    Some('D') => self.on_command('<'),
                    _ => {}
                }
            } else if self.is_editing_filter && key != CTRL_C {
                self.on_filter_key(key);
            } else {
                self.on_command(key);
            }
        }
    }

    fn on_command(&mut self, key: char) {
        let section = self.selected;
        let (sort, count) = (&mut self.sorts[section as usize], section.columns().len());
        match key {
            'q' | CTRL_C => self.has_quit = true,
            '1'..='4' => self.selected = Section::ALL[key as usize - '1' as usize],
            '\t' => self.select(1),
            '\n' | '\r' => self.is_zoomed ^= true,
            '>' | '.' => *sort = sort_by(section, (sort.column + 1) % count),
            '<' | ',' => *sort = sort_by(section, (sort.column + count - 1) % count),
            'r' => sort.is_descending ^= true,
            '/' => self.is_editing_filter = true,
            'p' | ' ' => self.is_paused ^= true,
            ESCAPE => self.filter.clear(),
            _ => {}
        }
    }

    fn on_filter_key(&mut self, key: char) {
        match key {
            '\n' | '\r' => self.is_editing_filter = false,
            ESCAPE => (self.filter, self.is_editing_filter) = (String::new(), false),
            '\u{8}' | '\u{7f}' => drop(self.filter.pop()),
            _ if key.is_control() || self.filter.len() >= FILTER_BYTES_MAX => {}
            _ => self.filter.push(key),
        }
    }

    fn select(&mut self, steps: usize) {
        self.selected = Section::ALL[(self.selected as usize + steps) % Section::ALL.len()];
    }
}

/// Sorts names upwards, and figures downwards.
fn sort_by(section: Section, column: usize) -> Sort {
    Sort {
        column,
        is_descending: column > 0 && section.columns()[column].kind != Kind::Name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(keys: &str) -> View {
        let mut view = View::new(None, String::new());
        view.on_keys(keys);
        view
    }

    #[test]
    fn arrows_select_and_sort_and_other_special_keys_do_nothing() {
        assert_eq!(after("\x1b[B\x1bOC"), after("3>"));
        assert_eq!(after("\x1b[A\x1b[D").sort(Section::Nodes).column, 9);
        assert_eq!(after("\x1b[3~\x1b[15;2~\x1b["), after(""));
    }

    #[test]
    fn the_keys_of_commands_are_text_in_a_filter() {
        let view = after("/q1rx\x7f\n");

        assert_eq!((view.filter.as_str(), view.has_quit), ("q1r", false));
        assert_eq!(after("/q\x1b"), after(""));
        assert!(after("/q\x03").has_quit);
    }
}
