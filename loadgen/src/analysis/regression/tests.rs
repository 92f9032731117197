use thalweg_base::random::Random;

use super::*;
use crate::analysis::tests::{file_of, rounds};

fn document(reports: &[Report]) -> Document {
    Document::parse("a.json", &file_of(reports)).unwrap()
}

/// Returns the exit code of a comparison with the limits of the manual, and what it says.
fn check(old: &Document, new: &Document) -> (u8, String) {
    let limits = ["p99=10%", "rate=5%"].map(|it| Limit::parse(it).unwrap());
    match Regressions::between([old, new], None, &limits) {
        Ok(result) if result.found.is_empty() => (0, result.table.to_string()),
        Ok(result) => (3, result.found.join("\n")),
        Err(failure) => (failure.exit_code, failure.message),
    }
}

fn exit_code(old: &[f64], new: &[f64]) -> u8 {
    check(&document(&rounds("a", old)), &document(&rounds("b", new))).0
}

#[test]
fn a_regression_is_beyond_both_the_limit_and_the_noise() {
    let old = [100.0, 101.0, 99.0];

    assert_eq!(exit_code(&old, &[120.0, 121.0, 119.0]), 3);
    assert_eq!(exit_code(&old, &[108.0, 109.0, 107.0]), 0);
    assert_eq!(exit_code(&old, &[98.0, 120.0, 140.0]), 0);
    assert_eq!(exit_code(&old, &[50.0, 51.0, 49.0]), 0);
    assert_eq!(exit_code(&[100.0], &[120.0]), 3);
}

#[test]
fn noise_rarely_raises_an_alarm_and_hides_no_fifth_of_a_steady_figure() {
    let mut random = Random::with_seed(1);
    let mut alarms = |factor: f64, noise: f64| {
        let mut draw = |mean: f64| {
            [(); 3].map(|()| mean * (1.0 + noise * (random.below(2_001) as f64 / 1e3 - 1.0)))
        };
        let pairs = (0..200).map(|_| exit_code(&draw(100.0), &draw(100.0 * factor)));
        pairs.filter(|it| *it == 3).count()
    };

    assert_eq!(alarms(1.2, 0.04), 200);
    for noise in [0.04, 0.2, 0.6] {
        let false_alarms = alarms(1.0, noise);
        assert!(false_alarms <= 4, "{false_alarms} of 200 with {noise}");
    }
}

#[test]
fn a_lower_rate_and_a_new_overload_are_regressions() {
    let old = rounds("a", &[100.0; 3]);
    let (mut slower, mut overloaded) = (old.clone(), old.clone());
    for report in &mut slower {
        report.produced.as_mut().unwrap().records_per_second = Some(900.0);
    }
    overloaded[1].rate_kept = Some(0.5);
    let [old, slower, overloaded] = [old, slower, overloaded].map(|it| document(&it));

    let lower = "rate: -10.0 %, beyond the limit of 5 %";
    assert_eq!(check(&old, &slower), (3, lower.to_owned()));
    assert_eq!(check(&old, &overloaded).0, 3);
    assert_eq!(check(&slower, &old).0, 0);
    assert_eq!(check(&overloaded, &old).0, 0);
    assert_eq!(check(&overloaded, &overloaded).0, 2);
}

#[test]
fn unlike_workloads_and_failed_runs_are_refused() {
    let with = |change: fn(&mut Report)| {
        let mut reports = rounds("a", &[100.0; 3]);
        reports.iter_mut().for_each(change);
        check(&document(&rounds("a", &[100.0; 3])), &document(&reports))
    };

    let partitions = with(|it| it.settings["partitions"] = 7.into());

    let message = "the workloads differ: partitions is 6 and 7";
    assert_eq!(partitions, (2, message.to_owned()));
    assert_eq!(with(|it| it.settings["seconds"] = 60.into()).0, 0);
    assert_eq!(with(|it| it.ledger.holds = false).0, 1);
    assert_eq!(with(|it| it.is_interrupted = true).0, 1);
}

#[test]
fn a_report_without_a_version_is_refused() {
    let text = file_of(&[]).replace(r#""version""#, r#""other""#);

    let error = Document::parse("old.json", &text).err().unwrap();

    assert!(error.contains("version 0.6 or later"), "{error}");
}
