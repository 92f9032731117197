//! Verification results from the ledger, for the log and for each consumer group.

use std::fmt::Write;

use serde::{Deserialize, Serialize};
use thalweg_load::{GroupOutcome, Outcome, Verdict};

use crate::base::text::{counted, grouped};

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct LedgerReport {
    pub holds: bool,
    /// Why the records could not be read back, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_read_back: Option<String>,
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// The verification result of one consumer group.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct GroupReport {
    pub name: String,
    pub members: u32,
    pub rebalances: u64,
    pub read: u64,
    /// Records redelivered after a rebalance, which is allowed.
    pub reread: u64,
    pub holds: bool,
}

impl GroupReport {
    pub fn new(group: &GroupOutcome) -> Self {
        Self {
            name: group.name.clone(),
            members: group.members,
            rebalances: group.rebalances,
            read: group.read,
            reread: group.reread,
            holds: group.verdict.holds(),
        }
    }

    pub fn write(&self, out: &mut String) {
        let _ = writeln!(
            out,
            "    {} {}: {}, {}, {} read, {} of them once more",
            self.name,
            if self.holds { "holds" } else { "FAILS" },
            counted(self.members.into(), "member"),
            counted(self.rebalances, "rebalance"),
            counted(self.read, "record"),
            grouped(self.reread as f64)
        );
    }
}

impl LedgerReport {
    pub fn new(outcome: &Outcome) -> Self {
        Self {
            holds: outcome.verdict.holds() && outcome.not_read_back.is_none(),
            not_read_back: outcome.not_read_back.clone(),
            verdict: outcome.verdict.clone(),
        }
    }

    /// Returns the share of the acknowledged records that retention had deleted when the log was
    /// read back, if it had deleted any.
    pub fn expired_share(&self) -> Option<f64> {
        let verdict = &self.verdict;
        (verdict.expired > 0).then(|| verdict.expired as f64 / verdict.acknowledged as f64)
    }

    pub fn write(&self, out: &mut String) {
        let verdict = &self.verdict;
        if let Some(why) = &self.not_read_back {
            let _ = writeln!(out, "  ledger         NOT CHECKED: {why}");
            return;
        }
        if self.holds && verdict.acknowledged == 0 {
            out.push_str("  ledger         empty: no record was acknowledged\n");
            return;
        }
        let _ = writeln!(
            out,
            "  ledger         {}: {} acknowledged, {} read back",
            if self.holds { "holds" } else { "FAILS" },
            counted(verdict.acknowledged, "record"),
            grouped(verdict.read as f64)
        );
        if verdict.expired > 0 {
            let expired = counted(verdict.expired, "record");
            let _ = writeln!(out, "    {expired} deleted meanwhile by retention");
        }
        if !self.holds {
            let _ = writeln!(
                out,
                "    lost {}, duplicated {}, reordered {}, corrupt {}, misplaced {}",
                verdict.lost,
                verdict.duplicated,
                verdict.reordered,
                verdict.corrupt,
                verdict.misplaced
            );
            for example in &verdict.examples {
                let _ = writeln!(out, "    {example}");
            }
        }
    }
}
