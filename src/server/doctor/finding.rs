//! The result of one check, with suggested fixes.

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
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
}

/// The result of one check. Scripts may rely on the fields' names, and on the value of `what`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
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

    /// Marks the finding as advice, with these fixes.
    pub fn advice(mut self, fixes: impl IntoIterator<Item: Into<String>>) -> Self {
        self.state = State::Advice;
        self.fixes = fixes.into_iter().map(Into::into).collect();
        self
    }

    /// Marks the finding as a problem, with these fixes.
    pub fn problem(self, fixes: impl IntoIterator<Item: Into<String>>) -> Self {
        Self {
            state: State::Problem,
            ..self.advice(fixes)
        }
    }
}
