//! Tests of the machine checks, on synthetic probe results.

use super::*;
use crate::doctor::finding::State;

fn limit(hard: u64) -> Limit {
    Limit {
        soft: Some(hard),
        hard: Some(hard),
    }
}

/// Asserts that `finding` has `state` and that its first fix contains `expected`.
fn check(finding: &Finding, state: State, expected: &str) {
    assert_eq!(finding.state, state, "{finding:?}");
    assert_eq!(finding.fixes.is_empty(), state == State::Ok, "{finding:?}");
    let first = finding.fixes.first().map_or("", String::as_str);
    assert!(first.contains(expected), "no \"{expected}\" in {finding:?}");
}

#[test]
fn a_kernel_too_old_for_io_uring_is_advised_against() {
    let of = |release: &str| {
        kernel(&HostFinding {
            release: release.to_owned(),
            ..HostFinding::default()
        })
    };

    check(&of("5.4.0-150-generic"), State::Advice, "apt-get");
    check(&of("5.15.0"), State::Ok, "");
    check(&of("6.18.44-x"), State::Ok, "");
    check(&of("something else"), State::Ok, "");
}

#[test]
fn a_refused_ring_is_advised_against_with_the_fix_for_its_reason() {
    let of = |errno, sysctl| ring(Err(Refused { errno, sysctl }));

    check(
        &of(1, Some(2)),
        State::Advice,
        "sysctl -w kernel.io_uring_disabled=0",
    );
    check(&of(1, None), State::Advice, "seccomp=tuning/seccomp.json");
    check(&of(12, None), State::Advice, "prlimit");
    check(&ring(Ok(())), State::Ok, "");
}

#[test]
fn limits_below_what_a_start_needs_are_problems_and_tight_ones_advice() {
    check(
        &locked_memory(limit(64 << 10), 2),
        State::Advice,
        "--memlock",
    );
    check(
        &locked_memory(limit(512 << 10), 2),
        State::Advice,
        "--memlock",
    );
    check(&locked_memory(limit(1 << 20), 2), State::Ok, "");
    check(&open_files(limit(40)), State::Problem, "--nofile");
    check(&open_files(limit(1_024)), State::Advice, "--nofile");
    check(&open_files(limit(65_536)), State::Ok, "");
    let unlimited = Limit {
        soft: Some(64),
        hard: None,
    };
    check(&open_files(unlimited), State::Ok, "");
    check(&locked_memory(unlimited, 64), State::Ok, "");
}

#[test]
fn more_threads_than_processors_or_than_the_quota_is_advised_against() {
    let has = |quota| Processors {
        allowed: vec![0, 1],
        quota,
    };

    check(&cores_of(&has(None), 3), State::Advice, "--cores 2");
    check(&cores_of(&has(Some(1.5)), 2), State::Advice, "--cores 1");
    check(
        &cores_of(&has(Some(0.5)), 1),
        State::Advice,
        "docker update --cpus 1",
    );
    check(&cores_of(&has(Some(2.0)), 2), State::Ok, "");
    let names_light_loads = |threads| cores_of(&has(None), threads).found.contains("--cores 1");
    assert_eq!([1, 2].map(names_light_loads), [false, true]);
}

#[test]
fn settings_that_cost_latency_are_advised_against() {
    let bad = HostFinding {
        release: "6.1.0".to_owned(),
        governors: vec!["powersave".to_owned()],
        clock_source: Some("hpet".to_owned()),
        clock_sources: vec!["hpet".to_owned(), "tsc".to_owned()],
        huge_pages: None,
        swaps: vec!["/swap.img".to_owned()],
    };
    let unknown = HostFinding::default();

    check(&governor(&bad), State::Advice, "echo performance");
    check(&clock_source(&bad), State::Advice, "echo tsc");
    for value in ["always", "never"] {
        let bad = HostFinding {
            huge_pages: Some(value.to_owned()),
            ..HostFinding::default()
        };
        check(&huge_pages(&bad), State::Advice, "echo madvise");
    }
    check(&swap(&bad), State::Advice, "swapoff");
    for finding in [governor, clock_source, huge_pages, swap].map(|checker| checker(&unknown)) {
        check(&finding, State::Ok, "");
    }
}
