//! Tests that a broker that cannot start prints one actionable error and changes nothing.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use thalweg_runtime::probe::free_ports;

use crate::support::{Broker, Scratch, run_failing, serve, system};

const UNAVAILABLE: Option<i32> = Some(69);
const DATA_DIR: Option<i32> = Some(73);
const CONFIG: Option<i32> = Some(78);

/// Checks that the command exits with `code` and that its last line contains all of `words`.
fn check(command: Command, code: Option<i32>, words: &[&str]) {
    let (found, output) = run_failing(command);

    let last = output.lines().last().unwrap_or_default();
    assert_eq!(found, code, "{output}");
    for word in words {
        assert!(last.contains(word), "no \"{word}\" in: {output}");
    }
    assert!(!output.contains("panicked"), "{output}");
}

#[test]
fn a_directory_that_another_broker_holds_is_refused_and_the_holder_is_not_disturbed() {
    let scratch = Scratch::new("refuse-use");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);

    check(serve(&data_dir, &[]), DATA_DIR, &["in use", "--data-dir"]);

    assert!(broker.connect().create_topic("t", 1));
}

#[test]
fn a_kafka_data_directory_is_rejected_and_a_fresh_volume_is_not() {
    let scratch = Scratch::new("refuse-kafka");
    let data_dir = scratch.path("data");
    fs::create_dir_all(data_dir.join("lost+found")).expect("a directory");
    fs::create_dir_all(data_dir.join(".snapshot")).expect("a directory");
    fs::write(data_dir.join("meta.properties"), "version=1\n").expect("a file");

    let words = ["meta.properties", "Kafka", "--data-dir"];
    check(serve(&data_dir, &["--allow-buffered"]), DATA_DIR, &words);
    let left = fs::read_dir(&data_dir).expect("it is there").count();
    assert_eq!(left, 3, "nothing was touched");

    fs::remove_file(data_dir.join("meta.properties")).expect("ours");
    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
    assert_eq!(broker.stop().0, Some(0));
    fs::write(data_dir.join("notes"), "of somebody").expect("a file");
    Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
}

#[test]
fn a_cache_that_is_larger_than_all_memory_is_refused_before_anything_is_made() {
    let scratch = Scratch::new("refuse-cache");
    let data_dir = scratch.path("data");

    let command = serve(&data_dir, &["--cache-bytes", "1000000GiB"]);

    check(command, CONFIG, &["cache.bytes", "of memory in all"]);
    assert!(!data_dir.exists());
}

#[test]
fn a_manifest_of_a_newer_format_is_refused_with_both_formats() {
    let scratch = Scratch::new("refuse-format");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
    assert_eq!(broker.stop().0, Some(0));
    let name = data_dir.join("manifest.toml");
    let manifest = fs::read_to_string(&name).expect("it has a manifest");
    let newer = manifest.replace("\"format\": 2", "\"format\": 77");
    assert_ne!(manifest, newer);
    fs::write(&name, newer).expect("it can be written");

    check(
        serve(&data_dir, &[]),
        DATA_DIR,
        &["format 77", "supports up to 2"],
    );
}

#[test]
fn a_port_in_use_is_rejected_with_advice() {
    let scratch = Scratch::new("refuse-port");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("bound").to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args([
        "serve",
        "--allow-buffered",
        "--listen",
        &address,
        "--data-dir",
    ]);
    command.arg(scratch.path("data"));
    system::die_with_parent(&mut command);

    check(
        command,
        UNAVAILABLE,
        &[&address, "--listen", "listens there"],
    );
    assert!(!scratch.path("data").exists(), "the port comes first");
}

#[test]
fn an_unresolvable_host_is_rejected_with_the_flag_to_change() {
    let scratch = Scratch::new("refuse-name");
    let data_dir = scratch.path("data");
    for flag in ["--listen", "--metrics"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args(["serve", "--allow-buffered", flag, "broker.invalid:9092"]);
        if flag != "--listen" {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command.arg("--data-dir").arg(&data_dir);
        system::die_with_parent(&mut command);

        check(
            command,
            UNAVAILABLE,
            &["broker.invalid", "of this machine", flag],
        );
    }
    assert!(!data_dir.exists(), "addresses come first");
}

#[test]
fn the_port_of_another_broker_is_refused_although_brokers_share_ports_among_cores() {
    let scratch = Scratch::new("refuse-share");
    let broker = Broker::start(&scratch.path("data"), &["--cores", "1", "--allow-buffered"]);
    let address = broker.address.to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args([
        "serve",
        "--allow-buffered",
        "--listen",
        &address,
        "--data-dir",
    ]);
    command.arg(scratch.path("other"));
    system::die_with_parent(&mut command);

    check(command, UNAVAILABLE, &[&address, "listens there"]);
}

#[test]
fn an_unknown_flag_or_invalid_value_is_a_usage_error() {
    let scratch = Scratch::new("refuse-flag");
    let data_dir = scratch.path("data");
    for flags in [
        &["--coers", "2"][..],
        &["--cores", "0"],
        &["--cores", "many"],
    ] {
        let (code, output) = run_failing(serve(&data_dir, flags));
        assert_eq!(code, Some(2), "{flags:?}: {output}");
        assert!(output.contains(flags[0]), "{output}");
    }
    assert!(!data_dir.exists(), "a wrong flag touches nothing");
}

#[test]
fn a_directory_that_cannot_be_created_or_written_is_rejected_by_name() {
    let scratch = Scratch::new("refuse-directory");
    let file = scratch.path("file");
    fs::write(&file, "not a directory").expect("a file");
    // Nobody may write there, not even root.
    let closed = std::path::Path::new("/proc/sys");

    let words = ["file/below", "local disk"];
    check(serve(&file.join("below"), &[]), DATA_DIR, &words);
    check(serve(&file, &[]), DATA_DIR, &["file", "local disk"]);
    check(serve(closed, &[]), DATA_DIR, &["/proc/sys", "local disk"]);
}

#[test]
fn too_few_descriptors_are_refused_with_the_limit_to_raise() {
    let scratch = Scratch::new("refuse-files");
    let mut command = serve(&scratch.path("data"), &["--allow-buffered"]);
    system::limit(&mut command, libc::RLIMIT_NOFILE, 40);

    check(command, UNAVAILABLE, &["40 open files", "ulimit -n"]);
}

#[test]
fn too_little_locked_memory_is_refused_with_the_limit_to_raise() {
    let scratch = Scratch::new("refuse-locked");
    let mut command = serve(&scratch.path("data"), &["--driver", "uring"]);
    system::limit(&mut command, libc::RLIMIT_MEMLOCK, 64 << 10);

    check(command, UNAVAILABLE, &["locked memory", "ulimit -l"]);
}

#[test]
fn requiring_io_uring_where_it_is_blocked_fails_with_advice() {
    let scratch = Scratch::new("refuse-uring");
    for (errno, words) in [
        (libc::EPERM, &["io_uring is refused", "seccomp"][..]),
        (libc::ENOSYS, &["io_uring is refused", "Linux 5.15"]),
    ] {
        let data_dir = scratch.path("data");
        let mut command = serve(&data_dir, &["--driver", "uring"]);
        system::refuse_call(&mut command, libc::SYS_io_uring_setup, errno);

        check(command, UNAVAILABLE, words);
        assert!(!data_dir.exists(), "nothing was touched");
    }
}

#[cfg(not(feature = "glommio"))]
#[test]
fn a_build_without_glommio_refuses_that_driver_and_says_how_to_get_it() {
    let scratch = Scratch::new("refuse-glommio");
    let data_dir = scratch.path("data");

    let command = serve(&data_dir, &["--driver", "glommio"]);

    check(command, CONFIG, &["cargo install", "--features glommio"]);
    assert!(!data_dir.exists(), "nothing was touched");
}

#[cfg(feature = "glommio")]
#[test]
fn glommio_is_refused_with_advice_where_io_uring_is_blocked() {
    let scratch = Scratch::new("refuse-glommio");
    let mut command = serve(&scratch.path("data"), &["--driver", "glommio"]);
    system::refuse_call(&mut command, libc::SYS_io_uring_setup, libc::EPERM);

    check(command, UNAVAILABLE, &["io_uring is refused", "seccomp"]);
}

/// Returns `N` loopback addresses with free ports.
fn free<const N: usize>() -> [String; N] {
    let free = free_ports(N).expect("they are free");
    std::array::from_fn(|place| format!("127.0.0.1:{}", free[place].port()))
}

#[test]
fn a_node_id_mismatch_is_reported_with_the_nodes_position_in_the_peer_list() {
    let scratch = Scratch::new("refuse-number");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
    assert_eq!(broker.stop().0, Some(0));
    let secret = scratch.path("secret").display().to_string();
    fs::write(&secret, "a secret").expect("a file");
    let [first, second, third] = free();
    let place = "put it at position 1 of --peers";

    let list = format!("{first},{second},{third}");
    let command = serve(&data_dir, &["--node-id", "3", "--peers", &list]);
    let words = ["belongs to node 1, and node.id is 3", "--node-id 1", place];
    check(command, DATA_DIR, &words);

    // No machine has this address, and the node exits before it connects to peers.
    let list = format!("203.0.113.1:9192,{second},{third}");
    let command = serve(
        &data_dir,
        &["--peer-secret-file", &secret, "--peers", &list],
    );
    check(command, UNAVAILABLE, &["this machine is node 1", place]);
}

#[test]
fn an_address_that_the_list_of_nodes_has_in_two_spellings_is_refused() {
    let scratch = Scratch::new("refuse-twice");
    let data_dir = scratch.path("data");
    let [address, third] = free();
    let name = address.replace("127.0.0.1", "localhost");
    let list = format!("{name},{address},{third}");

    let command = serve(&data_dir, &["--node-id", "1", "--peers", &list]);

    check(command, Some(2), &["is listed twice", &name, &address]);
    assert!(!data_dir.exists(), "nothing was touched");
}

#[test]
fn a_port_that_is_given_for_two_uses_is_refused_with_both() {
    let scratch = Scratch::new("refuse-uses");
    let data_dir = scratch.path("data");
    let [one, two, three, other] = free();
    let beside = one.replace("127.0.0.1", "127.0.0.2");

    for (peer, metrics, uses) in [
        (&one, &three, ["--listen", "--peers"]),
        (&beside, &three, ["--listen", "--peers"]),
        (&two, &one, ["--listen", "--metrics"]),
        (&two, &two, ["--peers", "--metrics"]),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args(["serve", "--dev", "--listen", &one, "--metrics", metrics]);
        command.args(["--node-id", "1", "--peers", &format!("{peer},{other}")]);
        command.arg("--data-dir").arg(&data_dir);
        system::die_with_parent(&mut command);

        check(command, UNAVAILABLE, &["is given twice", uses[0], uses[1]]);
    }
    assert!(!data_dir.exists(), "the ports come first");
}
