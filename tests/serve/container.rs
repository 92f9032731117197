//! Tests how a broker adapts to its CPUs, its network and its kernel.

use std::fs;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::process::Command;

use thalweg_runtime::probe::{free_ports, processors};

use crate::support::http::get;
use crate::support::{Broker, Client, Scratch, batch_of, serve, system, wait_for};

/// Returns the CPUs that the thread of the first core may use, and those of the process.
fn affinity(flags: &[&str]) -> (String, String) {
    let scratch = Scratch::new("container-pinning");
    let flags = [&["--dev", "--cores", "1"], flags].concat();
    let broker = Broker::start(&scratch.path("data"), &flags);
    let cpus = |status: &str| {
        let mut lines = status.lines();
        let list = lines.find_map(|it| it.strip_prefix("Cpus_allowed_list:"));
        list.expect("a list").trim().to_owned()
    };
    let tasks = fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it runs");
    let mut statuses =
        (tasks.flatten()).flat_map(|it| fs::read_to_string(it.path().join("status")));
    let core = statuses.find(|it| it.starts_with("Name:\tcore-0\n"));
    let process = fs::read_to_string(format!("/proc/{}/status", broker.pid()));
    (
        cpus(&core.expect("a core")),
        cpus(&process.expect("it runs")),
    )
}

#[test]
fn a_core_may_use_the_whole_mask_that_it_shares_unless_the_key_pins_it() {
    let (core, process) = affinity(&[]);
    assert_eq!(core, process);

    let (core, _) = affinity(&["--override", "cpu.pinning.enable=true"]);
    assert_eq!(core, processors().allowed[0].to_string());
}

#[test]
fn wildcards_take_both_families_and_ipv4_clients_keep_their_plain_address() {
    let scratch = Scratch::new("container-wildcard");
    let ports = free_ports(2).expect("two are free");
    let (clients, metrics) = (ports[0].port(), ports[1].port());
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["serve", "--dev", "--cores", "1", "--metrics-allow-remote"]);
    command.arg(format!("--listen=:{clients}"));
    command.arg(format!("--metrics=0.0.0.0:{metrics}"));
    command.arg("--data-dir").arg(scratch.path("data"));
    system::die_with_parent(&mut command);
    let broker = Broker::start_at(&scratch.path("data"), command, Some(ports[0]));

    let mut four = broker.connect();
    four.send_raw(b"GET / HTTP/1.1\r\n\r\n");

    let peer = format!("peer=127.0.0.1:{}", four.port());
    wait_for("its address", || broker.log().find(&peer));
    assert_eq!(get(ports[1], "/livez").expect("it listens").0, 200);
    // A machine without IPv6 has shown above that the wildcard works there too.
    if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
        let six = |port| SocketAddr::from((Ipv6Addr::LOCALHOST, port));
        let mut client = Client::try_connect(six(clients)).expect("it listens");
        let brokers = client.try_metadata().expect("a response").brokers;
        assert_eq!(brokers[0].host.as_str(), "::1");
        assert_eq!(get(six(metrics), "/livez").expect("it listens").0, 200);
    }
}

/// EAGAIN makes every file's name look uncached, so that the helper thread opens it. ENOSYS is an
/// older kernel.
#[test]
fn records_are_stored_and_read_if_a_core_cannot_open_files_from_the_cache() {
    for errno in [libc::EAGAIN, libc::ENOSYS] {
        let scratch = Scratch::new("container-open");
        let data_dir = scratch.path("data");
        let value = vec![7; 900_000];
        for run in 0..2 {
            let mut command = serve(&data_dir, &["--dev", "--cores", "1"]);
            system::refuse_call(&mut command, libc::SYS_openat2, errno);
            let broker = Broker::start_command(&data_dir, command);
            let mut client = broker.connect();
            assert!(run > 0 || client.create_topic("t", 1));

            // More than a segment.
            for offset in run * 20..(run + 1) * 20 {
                let batch = Some(batch_of(&[&value]));
                assert_eq!(client.produce("t", 0, batch), (0, offset));
            }

            assert_eq!(client.read_all("t", 0).len() as i64, (run + 1) * 20);
            assert_eq!(broker.stop().0, Some(0));
        }
    }
}
