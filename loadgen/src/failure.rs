//! Why a command failed, and the exit code for it. Code 2 is that of a wrong command line.

/// The run holds, but its producers did not keep the rate that was asked for.
const MISSED_RATE: u8 = 3;
/// Any other failure, a run that does not hold included.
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
