//! Decides whether a single run succeeded, and suggests a remedy if not.

use thalweg_load::{Batching, error_name};
use thalweg_wire::ErrorCode;

use super::Report;
use crate::base::failure::Failure;
use crate::base::text::grouped;

/// The stall length above which a stall is reported as the cause of a missed rate.
const STALL_MS: f64 = 1_000.0;

impl Report {
    /// Fails if the run missed its rate by more than `tolerance` percent.
    pub fn check_rate(&self, batching: Batching, tolerance: f64) -> Result<(), Failure> {
        let (Some(kept), Some(wanted)) = (self.rate_kept, self.rate_wanted) else {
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
        Err(Failure::missed(format!(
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
            (None, None) => {
                (self.ledger.not_read_back.as_ref()).map_or(String::new(), |it| format!(": {it}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_that_is_missed_by_more_than_the_tolerance_has_an_exit_code_of_its_own() {
        for (kept, tolerance, exit_code) in
            [(0.96, 5.0, None), (0.94, 5.0, Some(3)), (0.0, 100.0, None)]
        {
            let report = Report {
                rate_wanted: Some(2_000.0),
                rate_kept: Some(kept),
                ..Report::default()
            };

            let failure = report.check_rate(Batching::Java, tolerance).err();

            assert_eq!(failure.map(|it| it.exit_code), exit_code, "{kept}");
        }
    }

    #[test]
    fn a_refused_batch_is_named_with_its_remedy() {
        let mut report = Report {
            batch_bytes: 2_097_222,
            errors: [(10, 1)].into(),
            ..Report::default()
        };
        report.ledger.holds = true;

        for words in ["MESSAGE_TOO_LARGE", "max.message.bytes=2097222"] {
            assert!(report.cause().contains(words), "{}", report.cause());
        }
    }
}
