//! `--require`: thresholds that the medians of a command's runs must keep.

use serde::Serialize;

use super::comparison::{Comparison, by_variant};
use super::figures::Measure;
use crate::base::failure::Failure;
use crate::report::Report;

type Holds = fn(&f64, &f64) -> bool;

/// The longer operators come first, because they begin with the shorter ones.
const OPERATORS: [(&str, Holds); 4] = [
    ("<=", f64::le),
    (">=", f64::ge),
    ("<", f64::lt),
    (">", f64::gt),
];

#[derive(Clone)]
pub struct Requirement {
    text: String,
    measure: Measure,
    holds: Holds,
    limit: f64,
}

/// The result of one requirement for one variant.
#[derive(Serialize)]
pub struct Checked {
    pub requirement: String,
    pub variant: Option<String>,
    pub holds: bool,
    /// The median, or why there is none.
    pub found: String,
}

impl Requirement {
    /// Parses a threshold such as `p99<20ms` or `rate>=5k`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let split = |(operator, holds): (&str, Holds)| Some((text.split_once(operator)?, holds));
        let ((name, limit), holds) = (OPERATORS.into_iter().find_map(split))
            .ok_or("expected a threshold such as 'p99<20ms' or 'rate>=5k', in quotes")?;
        let measure = Measure::named(name)?;
        Ok(Self {
            text: text.trim().to_owned(),
            limit: (measure.parse)(limit.trim())?,
            measure,
            holds,
        })
    }

    fn check(&self, comparison: &Comparison, broker: &str, variant: Option<&str>) -> Checked {
        let median = comparison.values(broker, self.measure.figure);
        let overload = comparison.overload(broker, self.measure.figure);
        let why = overload.map_or("not measured".to_owned(), |it| it.to_string());
        Checked {
            requirement: self.text.clone(),
            variant: variant.map(str::to_owned),
            holds: median.is_some_and(|it| (self.holds)(&it.median, &self.limit)),
            found: median.map_or(why, |it| (self.measure.format)(it.median)),
        }
    }
}

/// Checks each variant on the first broker. The others are only there to compare with.
pub fn check_all(requirements: &[Requirement], reports: &[Report]) -> Vec<Checked> {
    let mut all = Vec::new();
    for (variant, comparison) in by_variant(reports) {
        let check = |it: &Requirement| it.check(&comparison, &reports[0].broker_name, variant);
        all.extend(requirements.iter().map(check));
    }
    all
}

impl Checked {
    pub fn describe(&self) -> String {
        let verdict = if self.holds { "holds" } else { "FAILS" };
        let with = self.variant.as_ref().map(|it| format!(" with {it}"));
        let (requirement, found) = (&self.requirement, &self.found);
        format!(
            "{requirement} {verdict}{}: {found}",
            with.unwrap_or_default()
        )
    }

    pub fn conclude(all: &[Self]) -> Result<(), Failure> {
        let failed = all.iter().find(|it| !it.holds);
        failed.map_or(Ok(()), |it| Err(Failure::missed(it.describe())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::tests::rounds;

    fn check(requirement: &str, reports: &[Report]) -> (Option<u8>, String) {
        let all = check_all(&[Requirement::parse(requirement).unwrap()], reports);
        let exit_code = Checked::conclude(&all).err().map(|it| it.exit_code);
        (exit_code, all[0].describe())
    }

    #[test]
    fn the_median_of_the_first_broker_decides() {
        let reports = [rounds("a", &[9e3, 50e3, 10e3]), rounds("b", &[99e3])].concat();

        let holds = (None, "p99 < 20ms holds: 10.00 ms".to_owned());
        assert_eq!(check("p99 < 20ms", &reports), holds);
        for (text, exit_code) in [
            ("p99<=10ms", None),
            ("p99<10ms", Some(3)),
            ("rate>=1k", None),
            ("rate>1k", Some(3)),
        ] {
            assert_eq!(check(text, &reports).0, exit_code, "{text}");
        }
    }

    #[test]
    fn a_figure_that_is_unknown_does_not_hold() {
        let mut reports = rounds("a", &[1e3]);
        let no_bursts = check("drain<1s", &reports);
        reports[0].rate_kept = Some(0.5);

        let overloaded = check("p99<1s", &reports);

        assert_eq!(no_bursts, (Some(3), "drain<1s FAILS: not measured".into()));
        let text = "p99<1s FAILS: overloaded, kept 50 %";
        assert_eq!(overloaded, (Some(3), text.into()));
    }

    #[test]
    fn a_threshold_needs_a_known_figure_an_operator_and_a_unit() {
        for wrong in ["p99", "p99=20ms", "p98<20ms", "p99<20", "rate>fast", "<"] {
            assert!(Requirement::parse(wrong).is_err(), "{wrong}");
        }
    }
}
