//! Tests that a broker without io_uring still works, and warns that it is slower.

use std::process::Command;

use bytes::Bytes;

use crate::support::{Broker, Scratch, batch_of, serve, system};

const FLAGS: &[&str] = &["--cores", "2", "--allow-buffered"];

/// Checks that the broker works on the threads driver and logs one warning with `remedy`.
fn check(name: &str, remedy: &str, refuse: impl Fn(&mut Command)) {
    let scratch = Scratch::new(name);
    let data_dir = scratch.path("data");
    let mut command = serve(&data_dir, FLAGS);
    refuse(&mut command);

    let broker = Broker::start_command(&data_dir, command);

    let mut client = broker.connect();
    let value = Bytes::from_static(b"one");
    assert!(client.create_topic("t", 2));
    for partition in 0..2 {
        let batch = Some(batch_of(&[&value]));
        assert_eq!(client.produce("t", partition, batch), (0, 0));
        assert_eq!(client.read_all("t", partition), [(0, value.clone())]);
    }
    let (output, log) = (broker.banner(), broker.log());
    assert!(output.contains("driver       threads"), "{output}");
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("WARN")).collect();
    let [warning] = &warnings[..] else {
        panic!("not one warning: {log}");
    };
    for words in ["slower", remedy] {
        assert!(warning.contains(words), "no {words:?}: {warning}");
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn where_io_uring_is_refused_a_broker_serves_without_it_and_says_how_to_get_it() {
    let remedy = "--security-opt seccomp=tuning/seccomp.json";
    for errno in [libc::EPERM, libc::ENOSYS] {
        check("driver-refused", remedy, |command| {
            system::refuse_call(command, libc::SYS_io_uring_setup, errno);
        });
    }
}

#[test]
fn with_too_little_locked_memory_a_broker_serves_and_says_how_to_get_more() {
    check("driver-locked", "ulimit -l", |command| {
        system::limit(command, libc::RLIMIT_MEMLOCK, 64 << 10);
    });
}

#[test]
fn with_few_descriptors_a_broker_serves_on_one_core_and_says_how_to_get_more() {
    check("driver-files", "ulimit -n", |command| {
        system::limit(command, libc::RLIMIT_NOFILE, 64);
    });
}
