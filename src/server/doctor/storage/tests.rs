//! Tests of the storage checks, on synthetic probe results.

use super::*;
use crate::doctor::finding::State;

/// Returns the probe result of a healthy directory, changed by `modify`.
fn directory(modify: impl Fn(&mut DirectoryFinding)) -> DirectoryFinding {
    let mut found = DirectoryFinding {
        file_system: "ext4".to_owned(),
        free: ByteCount(100 << 30),
        direct_io: DirectIo::Works {
            memory_align: 512,
            offset_align: 512,
        },
        device: Some("nvme0n1".to_owned()),
        mounted_at: "/data".to_owned(),
        options: vec!["rw".to_owned(), "relatime".to_owned()],
    };
    modify(&mut found);
    found
}

fn check<'a>(
    found: &'a DirectoryFinding,
    checker: fn(&Volume<'a>) -> Finding,
    state: State,
    expected: &str,
) {
    let directory = Path::new("/data/thalweg");
    verify(&checker(&Volume { directory, found }), state, expected);
}

/// Asserts that `finding` has `state` and that its first fix contains `expected`.
fn verify(finding: &Finding, state: State, expected: &str) {
    assert_eq!(finding.state, state, "{finding:?}");
    assert_eq!(finding.fixes.is_empty(), state == State::Ok, "{finding:?}");
    let first = finding.fixes.first().map_or("", String::as_str);
    assert!(first.contains(expected), "no \"{expected}\" in {finding:?}");
}

#[test]
fn in_memory_file_systems_are_a_problem_and_remote_ones_get_advice() {
    let on = |kind: &'static str| directory(|found| found.file_system = kind.to_owned());

    check(
        &on("tmpfs"),
        Volume::file_system,
        State::Problem,
        "--data-dir",
    );
    check(
        &on("nfs4"),
        Volume::file_system,
        State::Advice,
        "--data-dir",
    );
    check(
        &on("fuse.sshfs"),
        Volume::file_system,
        State::Advice,
        "--data-dir",
    );
    check(
        &on("overlay"),
        Volume::file_system,
        State::Advice,
        "docker run -v",
    );
    check(&on("xfs"), Volume::file_system, State::Ok, "");
}

#[test]
fn without_direct_io_a_broker_does_not_start_unless_it_may_buffer() {
    let refused = directory(|found| found.direct_io = DirectIo::Refused { errno: 22 });

    check(&refused, Volume::direct_io, State::Problem, "--data-dir");
    let sector = ByteCount::kib(16);
    let large = directory(|found| found.direct_io = DirectIo::LargeSectors { sector });
    check(
        &large,
        Volume::direct_io,
        State::Problem,
        "sectors of at most",
    );
    check(&directory(|_| ()), Volume::direct_io, State::Ok, "");
}

#[test]
fn little_space_is_advised_against_before_producers_are_refused() {
    let free = |bytes| directory(move |found| found.free = bytes);

    check(
        &free(ByteCount::mib(100)),
        Volume::free_space,
        State::Problem,
        "retention.bytes",
    );
    check(
        &free(ByteCount::mib(1_000)),
        Volume::free_space,
        State::Advice,
        "retention.bytes",
    );
    check(
        &free(ByteCount(100 << 30)),
        Volume::free_space,
        State::Ok,
        "",
    );
}

#[test]
fn a_mount_without_write_barriers_is_a_problem() {
    let with = |option: &'static str| directory(|found| found.options.push(option.to_owned()));

    check(
        &with("nobarrier"),
        Volume::mount_options,
        State::Problem,
        "remount,barrier=1 /data",
    );
    check(
        &with("barrier=0"),
        Volume::mount_options,
        State::Problem,
        "remount,barrier=1 /data",
    );
    check(
        &with("data=journal"),
        Volume::mount_options,
        State::Advice,
        "fstab",
    );
    check(
        &with("sync"),
        Volume::mount_options,
        State::Advice,
        "remount,async",
    );
    check(&with("lazytime"), Volume::mount_options, State::Ok, "");
}

#[test]
fn scheduler_and_discard_advice_depends_on_the_device_queue() {
    let queue = |scheduler: &str, rotational| QueueFinding {
        scheduler: Some(scheduler.to_owned()),
        rotational: Some(rotational),
        write_cache: Some("write back".to_owned()),
        discards: true,
    };

    verify(
        &scheduler("nvme0n1", &queue("bfq", false)),
        State::Advice,
        "echo none",
    );
    verify(
        &scheduler("vda", &queue("mq-deadline", true)),
        State::Advice,
        "vda/queue/scheduler",
    );
    verify(
        &scheduler("sda", &queue("mq-deadline", true)),
        State::Ok,
        "",
    );
    verify(&scheduler("nvme0n1", &queue("none", false)), State::Ok, "");
    verify(&write_cache("sda", &queue("none", false)), State::Ok, "");
    let online = directory(|found| found.options.push("discard".to_owned()));
    let directory = Path::new("/data/thalweg");
    let found = &online;
    let volume = Volume { directory, found };
    verify(
        &volume.discard(&queue("none", false)),
        State::Advice,
        "fstrim.timer",
    );
}

#[test]
fn holes_in_prepared_files_get_advice_except_on_sparse_file_systems() {
    let files = PreparedFinding {
        files: 4,
        with_holes: 1,
        shared: 0,
        without_copy_on_write: 4,
        bytes: ByteCount::mib(512),
    };
    let directory_of = |kind: &'static str| directory(|found| found.file_system = kind.to_owned());
    let checker = |found: &DirectoryFinding| {
        let directory = Path::new("/data/thalweg");
        Volume { directory, found }.prepared(files)
    };

    verify(
        &checker(&directory_of("ext4")),
        State::Advice,
        "cp --sparse=never",
    );
    verify(&checker(&directory_of("btrfs")), State::Ok, "");
}

#[test]
fn files_in_which_a_write_needs_free_space_get_advice() {
    let on = |kind: &'static str| directory(|found| found.file_system = kind.to_owned());
    let prepared = |kind, shared, without_copy_on_write| {
        let files = PreparedFinding {
            files: 4,
            shared,
            without_copy_on_write,
            ..PreparedFinding::default()
        };
        let (directory, found) = (Path::new("/data/thalweg"), &on(kind));
        Volume { directory, found }.prepared(files)
    };

    check(
        &on("zfs"),
        Volume::file_system,
        State::Advice,
        "ext4 or xfs",
    );
    verify(&prepared("xfs", 0, 0), State::Ok, "");
    verify(&prepared("xfs", 1, 0), State::Advice, "--reflink=never");
    verify(&prepared("btrfs", 0, 4), State::Ok, "");
    verify(&prepared("btrfs", 0, 3), State::Advice, "chattr +C");
}
