//! Tests of runs that their observer interrupts, and of runs that wait for their start.

use std::time::{Duration, SystemTime};

use super::stub::{Fault, Stub};
use super::{run, small_plan, verified};
use crate::{Length, LoadError, Observer, Plan, Tick, Workload};
use thalweg_base::ByteCount;

const HOUR: Duration = Duration::from_hours(1);

/// Interrupts in the stage of this name, or else once 100 records are counted.
struct Interrupter {
    stage: Option<&'static str>,
    is_due: bool,
}

impl Observer for Interrupter {
    fn stage(&mut self, what: &str) {
        self.is_due |= self.stage == Some(what);
    }

    fn tick(&mut self, tick: &Tick) {
        self.is_due |= self.stage.is_none() && tick.produced_records + tick.consumed_records > 100;
    }

    fn is_interrupted(&mut self) -> bool {
        self.is_due
    }
}

fn interrupter(stage: Option<&'static str>) -> Interrupter {
    Interrupter {
        stage,
        is_due: false,
    }
}

fn plan(stub: &Stub) -> Plan {
    Plan {
        workload: Workload::Both,
        joins: true,
        rate: Some(2_000),
        length: Length::Time(HOUR),
        ..small_plan(stub)
    }
}

#[test]
fn an_interrupted_measurement_is_verified_reported_and_cleaned_up() {
    for (workload, joins) in [
        (Workload::Both, true),
        (Workload::Both, false),
        (Workload::EndToEnd, false),
        (Workload::Consume, false),
    ] {
        let stub = Stub::with(Fault::None);
        let rate = (workload == Workload::Both).then_some(2_000);
        let plan = Plan {
            workload,
            joins,
            rate,
            ..plan(&stub)
        };

        let outcome = run(&plan, &mut interrupter(None)).unwrap();

        assert!(
            outcome.is_interrupted && outcome.holds(),
            "{workload:?}: {:?}",
            outcome.verdict
        );
        assert!(outcome.verdict.read > 0 && !outcome.elapsed.is_zero() && outcome.elapsed < HOUR);
        assert_eq!(
            (stub.partitions(), stub.deleted_groups().len()),
            (0, joins.into())
        );
    }
}

#[test]
fn an_interrupted_run_still_finds_a_loss() {
    let stub = Stub::with(Fault::ForgetBatch(2));

    let outcome = run(&plan(&stub), &mut interrupter(None)).unwrap();

    assert!(outcome.is_interrupted && outcome.verdict.lost > 0);
}

#[test]
fn an_interruption_before_the_measurement_is_an_error_after_the_cleanup() {
    let check = |stage, change: fn(&mut Plan)| {
        let stub = Stub::with(Fault::None);
        let mut plan = plan(&stub);
        change(&mut plan);

        let ran = run(&plan, &mut interrupter(stage));

        assert!(
            matches!(ran, Err(LoadError::Interrupted)),
            "{stage:?}: {:?}",
            ran.err()
        );
        assert_eq!((stub.partitions(), stub.deleted_groups().len()), (0, 1));
    };

    check(None, |it| it.warm_up = HOUR);
    check(Some("waiting for the groups"), |_| {});
    check(Some("waiting for the start"), |it| {
        it.start_at = Some(SystemTime::now() + HOUR)
    });
    check(Some("filling the topic"), |it| {
        it.backlog = ByteCount(1 << 50)
    });
    check(Some("verifying the filled topic"), |it| {
        (it.workload, it.rate) = (Workload::Consume, None)
    });
}

#[test]
fn the_load_waits_for_its_start_unless_that_has_passed() {
    for start in [
        SystemTime::now() + Duration::from_millis(700),
        SystemTime::UNIX_EPOCH,
    ] {
        let stub = Stub::with(Fault::None);

        let outcome = verified(&Plan {
            start_at: Some(start),
            ..small_plan(&stub)
        });

        assert!((start..SystemTime::now()).contains(&outcome.measured_from.unwrap()));
    }
}
