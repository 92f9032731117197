use std::process::Command;

pub(crate) use crate::real::Scratch;
use crate::real::{Driver, ZeroCopyMode, check_conforms};

/// The environment variable that makes tests use the driver without io_uring.
pub(crate) const WITHOUT_URING: &str = "THALWEG_TEST_WITHOUT_URING";

#[test]
fn the_real_driver_conforms() {
    check_conforms(Driver::best(), false, ZeroCopyMode::Auto);
}

#[test]
fn the_real_driver_conforms_without_direct_io() {
    check_conforms(Driver::best(), true, ZeroCopyMode::Auto);
}

#[test]
fn the_real_driver_conforms_with_zero_copy_sends_forced() {
    check_conforms(Driver::best(), true, ZeroCopyMode::On);
}

/// Returns a command that runs this test binary with `arguments`.
pub(crate) fn tests(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("known"));
    command.args(arguments);
    command
}

/// Strips the crate name from a path, giving the test harness's name for it.
pub(crate) fn name(path: &str) -> &str {
    path.split_once("::").expect("the crate comes first").1
}

/// Runs the suite in a child process with `faults`. Returns true if it passed.
fn conforms_with(faults: &str) -> bool {
    let suite = name(concat!(module_path!(), "::the_real_driver_conforms"));
    // The child may write files late, so this process removes its directory.
    let scratch = Scratch::new();
    let mut command = tests(&["--exact", suite]);
    command.env("TMPDIR", scratch.path());
    let output = command.env("THALWEG_FAULTS", faults).output();
    let output = output.expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        stdout.contains("running 1 test"),
        "{suite} is gone: {stdout}"
    );
    output.status.success()
}

#[test]
fn the_real_driver_conforms_on_a_volatile_disk() {
    assert!(conforms_with("volatile-disk"));
    assert!(conforms_with("volatile-disk,flush-delay-ms=2"));
}

#[test]
fn the_suite_catches_a_driver_that_does_not_flush_in_time() {
    assert!(!conforms_with("volatile-disk,plant=no-flush"));
    // The delay keeps the late flush from finishing before the directory is inspected.
    let late = "volatile-disk,plant=ack-before-flush,flush-delay-ms=500";
    assert!(!conforms_with(late));
    // On a normal disk the write itself is late, which a read after its completion detects.
    assert!(!conforms_with("plant=ack-before-flush,flush-delay-ms=500"));
}

/// Reruns all tests of the real driver with the epoll implementation.
#[test]
fn all_of_this_holds_without_io_uring() {
    let module = name(module_path!()).trim_end_matches("tests::conformance");
    let this_test = name(concat!(
        module_path!(),
        "::all_of_this_holds_without_io_uring"
    ));
    let scratch = Scratch::new();
    // A panic on a core aborts the process, which would lose captured output.
    let mut command = tests(&[module, "--skip", this_test, "--nocapture"]);
    command.env("TMPDIR", scratch.path());

    let output = command.env(WITHOUT_URING, "yes").output();

    let output = output.expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    for one in ["the_real_driver_conforms", "a_slow_reader_gets_every_byte"] {
        assert!(stdout.contains(one), "{one} is gone: {stdout}");
    }
}
