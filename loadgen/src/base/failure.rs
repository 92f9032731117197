//! Why a command failed, and the exit code for it.

/// Exit code of any other failure, including failed verification.
const FAILED: u8 = 1;
/// Exit code of a wrong command line, as clap has it, and of reports that do not belong together.
const UNLIKE: u8 = 2;
/// Exit code of valid runs that missed their rate, a requirement or a limit of regression.
const MISSED: u8 = 3;
/// Exit code after Ctrl-C, as shells have it.
const INTERRUPTED: u8 = 130;

#[derive(Debug)]
pub struct Failure {
    pub message: String,
    pub exit_code: u8,
}

impl Failure {
    pub fn unlike(message: String) -> Self {
        Self::new(message, UNLIKE)
    }

    pub fn missed(message: String) -> Self {
        Self::new(message, MISSED)
    }

    pub fn interrupted() -> Self {
        Self::new("interrupted".to_owned(), INTERRUPTED)
    }

    fn new(message: String, exit_code: u8) -> Self {
        Self { message, exit_code }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::new(message, FAILED)
    }
}
