//! Tests that `consume` stays in its group while it runs, and leaves it on exit, so that other
//! members need not await a session timeout.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::time::{Duration, Instant};

use super::{command, json, run_ok, start_with, wait_for_output};
use crate::support::{Broker, Scratch, system, wait_for};
use thalweg_wire::StrBytes;
use thalweg_wire::messages::{DescribeGroupsRequest, GroupId};

/// The session timeout that `consume` uses as a group member.
const SESSION: Duration = Duration::from_secs(10);
/// A deadline shorter than the 10 s session timeout.
const SOON: Duration = Duration::from_secs(8);

fn start(scratch: &Scratch) -> (Broker, String) {
    let (broker, address) = start_with(scratch, &["--dev"]);
    run_ok(&address, "topic create t --partitions 1", "");
    (broker, address)
}

/// Starts a consumer in group `g` and waits until it has joined.
fn join(address: &str, flags: &str) -> Child {
    let mut command = command(address, &format!("consume t --group g{flags}"));
    system::lead_group(&mut command);
    let child = command.spawn().expect("spawn failed");
    wait_for("a member", || (members(address) == 1).then_some(()));
    child
}

fn members(address: &str) -> usize {
    let listed = json(&run_ok(address, "group list --output json", ""));
    if listed.as_array().is_none_or(Vec::is_empty) {
        return 0;
    }
    let group = json(&run_ok(address, "group describe g --output json", ""));
    group["members"].as_array().expect("a list").len()
}

fn committed(address: &str) -> Option<i64> {
    let group = json(&run_ok(address, "group describe g --output json", ""));
    group["offsets"][0]["committed"].as_i64()
}

#[test]
fn on_ctrl_c_a_member_commits_what_it_printed_and_leaves_the_group() {
    let scratch = Scratch::new("members-signal");
    let (broker, address) = start(&scratch);
    for (send_signal, signal, so_far) in [
        (system::interrupt_group as fn(u32), libc::SIGINT, 2),
        (system::terminate, libc::SIGTERM, 4),
    ] {
        let mut child = join(&address, " --from-beginning");
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        run_ok(&address, "produce t", "one\ntwo\n");
        let read: Vec<String> = lines.by_ref().take(2).map_while(Result::ok).collect();

        send_signal(child.id());
        let status = wait_for("its end", || child.try_wait().expect("ours"));

        assert_eq!(read, ["one", "two"]);
        assert_eq!(status.signal(), Some(signal), "{status}");
        assert_eq!(members(&address), 0);
        assert_eq!(committed(&address), Some(so_far));
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn ctrl_c_stops_a_member_that_is_blocked_on_its_output() {
    let scratch = Scratch::new("members-held");
    let (broker, address) = start(&scratch);
    // More than a pipe holds.
    run_ok(
        &address,
        "produce t",
        &"a line of some length\n".repeat(10_000),
    );
    let mut child = join(&address, " --from-beginning");
    let mut first = [0];
    let mut stdout = child.stdout.take().expect("piped");
    stdout
        .read_exact(&mut first)
        .expect("it has begun to write");

    let signalled = Instant::now();
    system::interrupt_group(child.id());
    let status = wait_for("its end", || child.try_wait().expect("ours"));

    assert_eq!(status.signal(), Some(libc::SIGINT), "{status}");
    assert_eq!(members(&address), 0);
    assert!(signalled.elapsed() < SOON, "{:?}", signalled.elapsed());
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_member_leaves_the_group_although_its_signal_arrives_twice() {
    let scratch = Scratch::new("members-twice");
    let (broker, address) = start(&scratch);
    // More than a pipe holds, so that the member cannot leave before the second signal.
    run_ok(
        &address,
        "produce t",
        &"a line of some length\n".repeat(10_000),
    );
    let mut child = join(&address, " --from-beginning");
    let mut stdout = child.stdout.take().expect("piped");
    stdout.read_exact(&mut [0]).expect("it has begun to write");

    system::terminate(child.id());
    // The kernel would merge two pending signals.
    wait_for("the delivery", || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).ok()?;
        status.contains("ShdPnd:\t0000000000000000").then_some(())
    });
    system::terminate(child.id());
    let status = wait_for("its end", || child.try_wait().expect("ours"));

    assert_eq!(status.signal(), Some(libc::SIGTERM), "{status}");
    assert_eq!(members(&address), 0);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_member_leaves_silently_on_a_broken_pipe() {
    let scratch = Scratch::new("members-pipe");
    let (broker, address) = start(&scratch);
    let mut child = join(&address, "");
    drop(child.stdout.take());

    let signalled = Instant::now();
    run_ok(&address, "produce t", "one\n");
    let status = wait_for("its end", || child.try_wait().expect("ours"));

    let mut errors = String::new();
    let mut stderr = child.stderr.take().expect("piped");
    stderr.read_to_string(&mut errors).expect("text");
    assert_eq!((status.code(), errors.as_str()), (Some(141), ""));
    assert_eq!(members(&address), 0);
    assert!(signalled.elapsed() < SOON, "{:?}", signalled.elapsed());
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_member_blocked_on_output_past_its_session_timeout_prints_each_record_once() {
    let scratch = Scratch::new("commands-slow");
    let at_once = ["--override", "group.initial.rebalance.delay.ms=0"];
    let (broker, address) = start_with(&scratch, &at_once);
    run_ok(&address, "topic create t --partitions 1", "");
    // More than a pipe buffer holds, and less than one fetch returns.
    let lines = (0..10_000).map(|number| format!("{number:050}\n"));
    let lines: String = lines.collect();
    run_ok(&address, "produce t", &lines);

    let args = "consume t --group g --from-beginning --until-end";
    let reader = command(&address, args).spawn();
    let reader = reader.expect("spawn failed");
    let mut client = broker.connect();
    let mut members = || {
        let group = GroupId(StrBytes::from_static_str("g"));
        let request = DescribeGroupsRequest::default().with_groups(vec![group]);
        client.call(&request, 0).groups[0].members.len()
    };
    let joined = wait_for("a member", || (members() == 1).then(Instant::now));
    wait_for("the end of a session without heartbeats", || {
        assert_eq!(members(), 1, "the group has lost it");
        (joined.elapsed() > SESSION).then_some(())
    });
    let result = wait_for_output(reader);

    assert_eq!(result.code, Some(0), "{}", result.stderr);
    assert!(
        result.stdout == lines,
        "{} bytes were read",
        result.stdout.len()
    );
    assert_eq!(broker.stop().0, Some(0));
}
