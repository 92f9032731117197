//! Why a command failed, and the exit code for it. Code 2 is that of a wrong command line.

/// Exit code of a run that passed verification but missed the target rate.
const MISSED_RATE: u8 = 3;
/// Exit code of any other failure, including failed verification.
const FAILED: u8 = 1;

#[derive(Debug)]
pub struct Failure {
    pub message: String,
    pub exit_code: u8,
}

impl Failure {
    pub fn missed_rate(message: String) -> Self {
        Self {
            message,
            exit_code: MISSED_RATE,
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self {
            message,
            exit_code: FAILED,
        }
    }
}
