//! The result of one check, with suggested fixes.

use serde_json::json;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Ok,
    /// The broker runs, but could be faster or safer.
    Advice,
    /// The broker fails to start, violates a guarantee, or is unreachable.
    Problem,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Advice => "advice",
            Self::Problem => "problem",
        }
    }

    /// Returns the ANSI colour escape sequence for this severity.
    fn colour(self) -> &'static str {
        match self {
            Self::Ok => "\x1b[32m",
            Self::Advice => "\x1b[33m",
            Self::Problem => "\x1b[1;31m",
        }
    }
}

/// The result of one check. `what` is a stable name that scripts may rely on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub area: &'static str,
    pub what: &'static str,
    pub state: State,
    /// The observed state and, unless it is ok, why it falls short.
    pub found: String,
    /// Suggested commands. The first is the fix on a plain host; the others are alternatives or
    /// diagnostics.
    pub fixes: Vec<String>,
}

impl Finding {
    pub fn ok(area: &'static str, what: &'static str, found: impl Into<String>) -> Self {
        Self {
            area,
            what,
            state: State::Ok,
            found: found.into(),
            fixes: Vec::new(),
        }
    }

    /// Sets the finding's severity and suggested fixes.
    pub fn flag<F: Into<String>>(
        mut self,
        state: State,
        fixes: impl IntoIterator<Item = F>,
    ) -> Self {
        self.state = state;
        self.fixes = fixes.into_iter().map(Into::into).collect();
        self
    }

    pub fn to_text(&self, width: usize, colours: bool) -> String {
        let name = format!("{:<7}", self.state.name());
        let name = if colours {
            format!("{}{name}\x1b[0m", self.state.colour())
        } else {
            name
        };
        let mut text = format!("  {name}  {:<width$}  {}", self.what, self.found);
        for fix in &self.fixes {
            text.push_str(&format!("\n           {:<width$}  $ {fix}", ""));
        }
        text
    }

    pub fn to_json(&self) -> serde_json::Value {
        json!({
            "area": self.area,
            "what": self.what,
            "state": self.state.name(),
            "found": self.found,
            "fixes": self.fixes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_shows_its_fixes_below_it_and_colours_only_if_enabled() {
        let finding = Finding::ok("machine", "swap", "/swap is in use")
            .flag(State::Advice, ["sudo swapoff -a"]);

        let plain = finding.to_text(6, false);
        assert_eq!(
            plain,
            "  advice   swap    /swap is in use\n                   $ sudo swapoff -a"
        );
        assert!(finding.to_text(6, true).contains("\x1b[33madvice"));
    }
}
