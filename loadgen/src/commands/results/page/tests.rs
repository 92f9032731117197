use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::*;
use crate::analysis::figures::CLIENT_CPU;

fn committed() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("results")
}

/// A temporary directory, removed on drop.
struct Scratch(TempDir);

impl Scratch {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Copies a preset's JSON from `tests/runs` into the directory, after applying `change`.
    fn add(&self, preset: &str, change: impl FnOnce(&mut serde_json::Value)) {
        self.add_as(preset, preset, change);
    }

    /// Does the same as `add`, but stores the runs of `source` as those of `preset`.
    fn add_as(&self, source: &str, preset: &str, change: impl FnOnce(&mut serde_json::Value)) {
        let name = format!("{preset}.json");
        let file = committed().join(format!("../tests/runs/{source}.json"));
        let text = fs::read_to_string(file).unwrap();
        let mut json = serde_json::from_str(&text).unwrap();
        change(&mut json);
        fs::write(self.path().join(name), json.to_string()).unwrap();
    }
}

#[test]
fn the_committed_page_is_what_the_committed_runs_say() {
    let page = fs::read_to_string(committed().join("README.md")).unwrap();

    let composed = compose(&committed()).unwrap();

    let pairs = page.lines().zip(composed.lines());
    for (at, (found, expected)) in pairs.enumerate() {
        assert_eq!(
            found,
            expected,
            "line {}: `loadgen results --page-only`",
            at + 1
        );
    }
    assert_eq!(page.lines().count(), composed.lines().count());
}

#[test]
fn every_committed_round_has_lasted_half_a_minute() {
    let names = SCHEDULE
        .iter()
        .map(|it| it.0)
        .chain([CORES, SCALING, SWEEP]);
    // A round of these ends when its consumers have read everything.
    let names = names.filter(|it| ![BACKLOG, "replay"].contains(it));

    let sessions = names.filter_map(|it| session(&committed(), it).unwrap());
    let reports: Vec<Report> = sessions.flat_map(|it| it.reports).collect();

    assert!(!reports.is_empty());
    for Report { name, seconds, .. } in reports {
        assert!(seconds.round() >= 30.0, "{name}: {seconds} s");
    }
}

/// The load generator must not be the bottleneck: a gigabyte may cost it 0.4 s of CPU, or on a slow
/// machine twice the time through one loopback stream.
#[test]
fn large_batches_cost_the_load_generator_little_in_the_committed_runs() {
    for name in [
        "two-million",
        "batch-16k",
        "bulk",
        "topics-8k",
        "partitions-140k",
        SCALING,
    ] {
        let Some(session) = session(&committed(), name).unwrap() else {
            continue;
        };
        let loopback_gb_s = session.baseline().marks.loopback_mb_s / 1e3;
        let comparison = Comparison::of(&session.reports, session.baseline());

        let cost = comparison.values("thalweg", CLIENT_CPU).unwrap().median;

        assert!(loopback_gb_s > 0.0, "{name}: not measured");
        let max = f64::max(0.4, 2.0 / loopback_gb_s);
        assert!(cost <= max, "{name}: {cost} s/GB, at most {max}");
    }
}

#[test]
fn a_preset_about_latency_shows_percentiles_and_another_shows_rates() {
    let scratch = Scratch::new();
    scratch.add("one-in-flight", |_| {});
    scratch.add("bulk", |_| {});

    let page = compose(scratch.path()).unwrap();

    assert!(page.contains("| one-in-flight | p50 us |"), "{page}");
    assert!(page.contains("| bulk | records/s |"), "{page}");
}

#[test]
fn rerunning_a_preset_updates_only_its_rows_and_date() {
    let scratch = Scratch::new();
    scratch.add("bulk", |_| {});
    scratch.add("groups", |json| {
        json["date"] = "2031-01-01 10:00 UTC".into();
        json["commit"] = "feedbee".into();
        let reports = json["reports"].as_array_mut().unwrap();
        for report in reports
            .iter_mut()
            .filter(|it| it["broker_name"] == "thalweg")
        {
            report["consumed"]["records_per_second"] = 1_234_567.0.into();
        }
    });
    fs::write(scratch.path().join("groups.md"), "Run again on a whim.\n").unwrap();
    fs::write(scratch.path().join("groups-throughput.svg"), "").unwrap();

    let page = compose(scratch.path()).unwrap();

    let rows = |name: &str| page.contains(&format!("| {name} | records/s |"));
    assert!(rows("bulk") && rows("groups") && !rows("soak"), "{page}");
    assert!(
        page.contains("| groups | records/s | 1,234,567 |"),
        "{page}"
    );
    assert!(
        page.contains("2031-01-01 10:00 UTC, commit feedbee"),
        "{page}"
    );
    assert!(
        page.contains("-throughput.svg)\n\nRun again on a whim.\n"),
        "{page}"
    );
}

#[test]
fn the_page_links_only_charts_that_exist() {
    let scratch = Scratch::new();
    scratch.add("bulk", |_| {});
    for file in ["bulk-latency.svg", "latency-sweep.txt"] {
        fs::write(scratch.path().join(file), "").unwrap();
    }

    let page = compose(scratch.path()).unwrap();

    let charts: Vec<_> = page.lines().filter(|it| it.contains(".svg")).collect();
    assert_eq!(charts, ["![latency](bulk-latency.svg)"]);
}

#[test]
fn a_failed_run_is_shown_and_its_broker_has_no_figures() {
    let scratch = Scratch::new();
    scratch.add("bulk", |json| {
        let reports = json["reports"].as_array_mut().unwrap();
        let lies = reports.iter_mut().find(|it| it["broker_name"] == "kafka");
        let lies = lies.unwrap();
        lies["ledger"]["holds"] = false.into();
        lies["ledger"]["lost"] = 7.into();
        json["troubles"] = vec!["kafka: nobody answers"].into();
    });

    let page = compose(scratch.path()).unwrap();

    assert!(page.contains("| preset | | Thalweg |\n"), "{page}");
    assert!(page.contains("lost 7, duplicated 0"), "{page}");
    assert!(
        page.contains("A run failed: kafka: nobody answers"),
        "{page}"
    );
}

#[test]
fn a_round_that_is_missing_does_not_shift_the_others() {
    let scratch = Scratch::new();
    scratch.add("bulk", |json| {
        let reports = json["reports"].as_array_mut().unwrap();
        for (at, report) in reports.iter_mut().enumerate() {
            report["round"] = (at % 3 + 1).into();
            let rate = [100.0, 50.0, 25.0][at % 3];
            report["produced"]["records_per_second"] = rate.into();
        }
        reports.remove(0);
    });

    let page = compose(scratch.path()).unwrap();

    let row = page.lines().find(|it| it.starts_with("| bulk | records/s"));
    assert!(row.unwrap().contains("1.00 [1.00 .. 1.00]"), "{page}");
}

#[test]
fn relaxed_runs_bare_servers_and_shared_cores_are_on_the_page() {
    let scratch = Scratch::new();
    let note = "all 3 brokers and the client shared 2 cores";
    scratch.add("one-in-flight", |json| {
        let run = |(broker, p50): (&str, u32)| {
            let mut report = json["reports"][0].clone();
            report["broker_name"] = broker.into();
            report["shared_cores"] = note.into();
            report["produced"]["latency_us"]["p50"] = p50.into();
            report
        };
        json["reports"] = [(RELAXED, 100), ("kafka", 400)].map(run).to_vec().into();
        json["limits"]["bare_servers"] =
            serde_json::json!([{ "flushes": false, "p50_us": 30, "p99_us": 80, "p99_9_us": 140 }]);
    });

    let page = compose(scratch.path()).unwrap();

    assert!(page.contains("| 100 | 0.25 [0.25 .. 0.25] |\n"), "{page}");
    assert!(page.contains("page cache: p50 30 us"), "{page}");
    assert!(page.contains(note), "{page}");
}

#[test]
fn the_readme_names_the_conditions_of_all_its_rows() {
    let scratch = Scratch::new();
    scratch.add_as("bulk", "two-million", |json| {
        json["date"] = "2026-01-01".into()
    });
    scratch.add_as("bulk", "pipeline", |json| {
        json["date"] = "2026-02-02".into();
        json["reports"][0]["shared_cores"] = "on shared cores".into();
    });

    let readme = update_readme("| | Thalweg |\n", scratch.path()).unwrap();

    assert!(readme.contains("2026-01-01 or 2026-02-02, "), "{readme}");
    assert!(readme.contains("; on shared cores. "), "{readme}");
}

#[test]
fn the_readme_gets_the_sweeps_chart_once_and_only_if_it_exists() {
    let scratch = Scratch::new();
    scratch.add_as("bulk", "two-million", |_| {});

    let without = update_readme("| | Thalweg |\n", scratch.path()).unwrap();
    fs::write(scratch.path().join("latency-sweep.svg"), "").unwrap();
    let with = update_readme(&without, scratch.path()).unwrap();

    assert!(!without.contains(".svg") && with.contains("latency-sweep.svg"));
    assert_eq!(update_readme(&with, scratch.path()).unwrap(), with);
}

#[test]
fn the_committed_picture_is_what_the_committed_runs_say() {
    let scratch = Scratch::new();

    draw_picture(&committed(), scratch.path()).unwrap();

    let [found, expected] =
        [&committed(), scratch.path()].map(|it| read(&it.join(PICTURE)).unwrap());
    assert!(found == expected, "`loadgen results --page-only`");
}

#[test]
fn a_fixed_rate_has_its_floor_on_the_page_and_its_chart_replaces_the_sweeps() {
    let scratch = Scratch::new();
    scratch.add_as("one-in-flight", PICTURED, |json| {
        let reports = json["reports"].as_array_mut().unwrap();
        reports.retain(|it| it["broker_name"] != RELAXED);
        for report in json["reports"].as_array_mut().unwrap() {
            report["name"] = PICTURED.into();
            report["produced"]["latency_us"]["p50"] = 100.into();
            report["produced"]["latency_us"]["p99"] = 1_000.into();
            report["timeline"] = serde_json::json!({ "p99_us": [[1, 9], [2, 9]], "intervals": [] });
        }
        json["reports"][0]["disk_was_busy"] = true.into();
        let floor = |(kind, p99): (&str, u32)| {
            let mut latency_us = json["reports"][0]["produced"]["latency_us"].clone();
            latency_us["p99"] = p99.into();
            serde_json::json!({
                "kind": kind, "megabytes_per_second": 1, "seconds": 1, "latency_us": latency_us
            })
        };
        let floors = [
            ("overwritten", 700),
            ("overwritten", 900),
            ("overwritten", 3_000),
            ("page-cache", 200),
        ];
        json["limits"]["floors"] = floors.map(floor).to_vec().into();
    });
    scratch.add_as("bulk", "two-million", |_| {});
    let before = "![latency by offered rate](loadgen/results/latency-sweep.svg)\n| | Thalweg |\n";

    draw_picture(scratch.path(), scratch.path()).unwrap();
    let page = compose(scratch.path()).unwrap();
    let readme = update_readme(before, scratch.path()).unwrap();

    assert!(page.contains("durability | 800 [700 .. 900] |"), "{page}");
    assert!(!page.contains("| Thalweg, relaxed |"), "{page}");
    assert!(page.contains("the disk was not idle"), "{page}");
    assert!(readme.starts_with("![latency over time]"), "{readme}");
    assert_eq!(readme.matches(".svg").count(), 1, "{readme}");
    assert_eq!(update_readme(&readme, scratch.path()).unwrap(), readme);
    let picture = fs::read_to_string(scratch.path().join(PICTURE)).unwrap();
    assert!(picture.contains("Thalweg") && picture.contains("a bare flushed writer"));
    assert!(picture.contains("fill=\"#FFFFFF\" ") && picture.contains("[fill=\"#FFFFFF\"]"));
}

/// Returns the README and the page for three rounds of `pipeline`. `change` gets Kafka's last.
fn pipeline(change: impl FnOnce(&mut serde_json::Value)) -> (String, String) {
    let scratch = Scratch::new();
    scratch.add("bulk", |_| {});
    scratch.add_as("one-in-flight", "pipeline", |json| {
        let mut reports = Vec::new();
        for (broker, factor) in [(THALWEG, 1), ("kafka", 2)] {
            for p99 in [12_000, 9_000, 10_000] {
                let mut report = json["reports"][0].clone();
                report["broker_name"] = broker.into();
                report["consumed"] = report["produced"].clone();
                report["consumed"]["latency_us"]["p99"] = (factor * p99).into();
                report["broker"]["cpu_cores"] = factor.into();
                reports.push(report);
            }
        }
        change(&mut reports[5]);
        json["reports"] = reports.into();
    });
    let readme = update_readme("| | Thalweg |\n", scratch.path()).unwrap();
    assert_eq!(update_readme(&readme, scratch.path()).unwrap(), readme);
    (readme, compose(scratch.path()).unwrap())
}

#[test]
fn the_readme_has_one_median_in_a_cell_and_links_to_the_ranges() {
    let (readme, page) = pipeline(|_| {});

    assert!(readme.starts_with("| | Thalweg | Kafka |\n"), "{readme}");
    for cells in ["| 10.0 ms | 20.0 ms |\n", "| 1.00 cores | 2.00 cores |\n"] {
        assert!(readme.contains(cells), "{readme}");
    }
    let link = "(loadgen/results/README.md) has the ranges.\n";
    assert!(readme.ends_with(link), "{readme}");
    assert!(page.contains("| 10,000 [9,000 .. 12,000] |"), "{page}");
    assert!(page.contains("---|\n| pipeline | end-to-end p99"), "{page}");
}

#[test]
fn an_overloaded_broker_has_no_latency_and_no_ratio_in_readme_and_page() {
    let (readme, page) = pipeline(|it| it["rate_kept"] = 0.23.into());

    let cell = "| overloaded, kept 23 % in 1 of 3 rounds |";
    assert!(readme.contains(cell), "{readme}");
    assert!(page.contains(&format!("12,000] {cell} - |")), "{page}");
}

#[test]
fn steal_time_is_announced_below_the_table_and_explained_on_the_page() {
    let (readme, page) = pipeline(|it| it["conditions"]["steal_share"] = 0.1.into());

    assert!(readme.contains("| 10.0 ms | 20.0 ms |\n"), "{readme}");
    assert!(readme.ends_with("warnings about some runs.\n"), "{readme}");
    assert!(page.contains("10 % of CPU time was steal time"), "{page}");
}

#[test]
fn a_broker_with_a_failed_run_keeps_its_column_in_the_readme() {
    let (readme, _) = pipeline(|it| it["ledger"]["holds"] = false.into());

    assert!(readme.contains("| a run failed |"), "{readme}");
}
