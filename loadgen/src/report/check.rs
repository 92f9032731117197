//! Decides whether a single run succeeded, and suggests a remedy if not.

use thalweg_load::{Batching, error_name};
use thalweg_wire::ErrorCode;

use super::{Report, grouped};
use crate::failure::Failure;

/// The stall length above which a stall is reported as the cause of a missed rate.
const STALL_MS: f64 = 1_000.0;

impl Report {
    /// Fails if the run is not valid, or missed its rate by more than `tolerance` percent, if
    /// given.
    pub fn check(&self, batching: Batching, tolerance: Option<f64>) -> Result<(), Failure> {
        if !self.is_valid() {
            return Err(format!("the run does not hold{}", self.cause()).into());
        }
        let (Some(kept), Some(wanted), Some(tolerance)) =
            (self.rate_kept, self.rate_wanted, tolerance)
        else {
            return Ok(());
        };
        let percent = 100.0 * kept;
        if percent >= 100.0 - tolerance {
            return Ok(());
        }
        let stall_ms = self.produced.as_ref().and_then(|it| it.silence_ms_max);
        let stall_ms = stall_ms.unwrap_or(0.0);
        let advice = if stall_ms > STALL_MS {
            format!("; a broker did not answer for {stall_ms:.0} ms")
        } else if batching == Batching::Fixed {
            "; fixed batches do not grow as those of real clients do: try --batching java"
                .to_owned()
        } else {
            format!(
                "; batches had {} bytes on average: if they were full, raise --batch-bytes, \
                 --partitions or --producers",
                self.batch_bytes
            )
        };
        Err(Failure::missed_rate(format!(
            "the rate was missed: the clients kept {percent:.1} % of their schedule of {} \
             records/s (--rate-tolerance is {tolerance} %){advice}",
            grouped(wanted)
        )))
    }

    /// Returns the first reason why the run is not valid, as a message suffix.
    pub fn cause(&self) -> String {
        let refusal = self.errors.keys().next();
        match (refusal, &self.failure) {
            _ if !self.ledger.holds && self.ledger.not_read_back.is_none() => {
                ": what was read differs from what was acknowledged".into()
            }
            (Some(&code), _) if code == ErrorCode::MessageTooLarge.code() => format!(
                ": {}; batches of {} bytes need --configs max.message.bytes={1} or more",
                error_name(code),
                self.batch_bytes
            ),
            (Some(&code), _) => format!(": the broker refused Produce: {}", error_name(code)),
            (None, Some(failure)) => format!(": {failure}"),
            (None, None) => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure_of(change: impl FnOnce(&mut Report), tolerance: Option<f64>) -> Option<Failure> {
        let mut report = Report {
            rate_wanted: Some(2_000.0),
            batch_bytes: 2_097_222,
            ..Report::default()
        };
        report.ledger.holds = true;
        change(&mut report);
        report.check(Batching::Java, tolerance).err()
    }

    #[test]
    fn a_rate_that_is_missed_by_more_than_the_tolerance_has_an_exit_code_of_its_own() {
        for (kept, tolerance, exit_code) in [
            (0.96, Some(5.0), None),
            (0.94, Some(5.0), Some(3)),
            (0.0, Some(100.0), None),
            (0.1, None, None),
        ] {
            let failure = failure_of(|it| it.rate_kept = Some(kept), tolerance);

            assert_eq!(failure.map(|it| it.exit_code), exit_code, "{kept}");
        }
    }

    #[test]
    fn a_refused_batch_is_named_with_its_remedy() {
        let failure = failure_of(|it| it.errors.extend([(10, 1)]), Some(5.0)).unwrap();

        assert_eq!(failure.exit_code, 1);
        for words in ["MESSAGE_TOO_LARGE", "max.message.bytes=2097222"] {
            assert!(failure.message.contains(words), "{failure:?}");
        }
    }
}
