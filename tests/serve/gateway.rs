//! Tests advertised addresses in a container. Clients that connect from the gateway used a
//! published port and get `localhost`; others get the address they connected to.
//!
//! A veth pair joins two network namespaces: a test thread as the host, and the broker as the
//! container, with Docker's or Podman's marker file. Both disappear with their processes. Needs
//! root.

use std::fs;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread;

use thalweg_wire::StrBytes;
use thalweg_wire::messages::{DescribeClusterRequest, FindCoordinatorRequest};

use crate::support::{Broker, Client, Scratch, skip, system, wait_for};

const PORT: u16 = 9092;
/// The addresses of the gateway, another client and the container, for IPv4 and IPv6.
const ADDRESSES: [[&str; 3]; 2] = [
    ["10.77.0.1", "10.77.0.9", "10.77.0.2"],
    ["fd77::1", "fd77::9", "fd77::2"],
];

/// The container's setup script. Its root gets our top-level directories but not our files, since
/// the test may itself run in a container. It creates the marker file `$0`, unless that is empty.
const CONTAINER: &str = r#"
set -e
mount -t tmpfs none /run
mkdir -p /run/within/run
for top in /*; do
    if [ -L "$top" ]; then
        cp -P "$top" "/run/within$top"
    elif [ -d "$top" ] && [ "$top" != /run ]; then
        mkdir "/run/within$top"
        mount --rbind "$top" "/run/within$top"
    fi
done
[ -z "$0" ] || touch "/run/within/$0"
read -r linked
ip link set lo up
ip addr add 10.77.0.2/24 dev inside
ip addr add fd77::2/64 dev inside nodad
ip link set inside up
ip route add default via 10.77.0.1
ip -6 route add default via fd77::1
exec chroot /run/within "$@"
"#;

fn ip(line: &str) {
    let output = Command::new("ip").args(line.split_whitespace()).output();
    let output = output.expect("iproute2 is installed");
    assert!(output.status.success(), "ip {line}: {output:?}");
}

/// Starts a broker in a simulated container that has the given marker file.
fn start(scratch: &Scratch, marker: &str, flags: &[&str]) -> Broker {
    let data_dir = scratch.path("data");
    let mut command = Command::new("unshare");
    // With `exec`, the broker keeps the shell's pid.
    command.args(["--net", "--mount", "sh", "-c", CONTAINER, marker]);
    command.arg(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["serve", "--cores", "2", "--allow-buffered", "--data-dir"]);
    command.arg(&data_dir).args(flags).stdin(Stdio::piped());
    command.env_remove("KUBERNETES_SERVICE_HOST");
    system::die_with_parent(&mut command);
    let known = SocketAddr::new(address(ADDRESSES[0][2]), PORT);
    Broker::start_prepared(&data_dir, command, link, |_| Some(known))
}

/// Connects the container to the host with a new veth pair.
fn link(child: &mut Child) {
    let pid = child.id();
    let host = fs::read_link("/proc/thread-self/ns/net").expect("this thread has one");
    wait_for("a network namespace of the container's", || {
        let there = fs::read_link(format!("/proc/{pid}/ns/net")).expect("it runs");
        (there != host).then_some(())
    });
    // The previous veth pair disappears with its namespace, shortly after its broker exits.
    wait_for("the end of the last link", || {
        let shown = Command::new("ip")
            .args(["link", "show", "outside"])
            .output();
        let is_there = shown.expect("iproute2 is installed").status.success();
        (!is_there).then_some(())
    });
    ip(&format!(
        "link add outside type veth peer name inside netns {pid}"
    ));
    ip("link set outside up");
    for [gateway, other, _] in ADDRESSES {
        let bits = if gateway.contains(':') {
            "64 nodad"
        } else {
            "24"
        };
        ip(&format!("addr add {gateway}/{bits} dev outside"));
        ip(&format!("addr add {other}/{bits} dev outside"));
    }
    let mut input: ChildStdin = child.stdin.take().expect("piped");
    input.write_all(b"linked\n").expect("it waits for this");
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// Returns the host and port advertised to a client at `source`, asserting that all APIs agree.
fn advertised_to(source: &str, broker: &str) -> (String, u16) {
    let broker = SocketAddr::new(address(broker), PORT);
    let mut client = Client::try_connect_from(address(source), broker).expect("it listens");
    let metadata = client.try_metadata().expect("an answer").brokers;
    let cluster = client.call(&DescribeClusterRequest::default(), 0).brokers;
    let group = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("group"));
    let coordinator = wait_for("a coordinator", || {
        let reply = client.call(&group, 3);
        (reply.error_code == 0).then_some(reply)
    });

    let mut all = vec![(coordinator.host.to_string(), coordinator.port)];
    all.extend(metadata.iter().map(|one| (one.host.to_string(), one.port)));
    all.extend(cluster.iter().map(|one| (one.host.to_string(), one.port)));
    assert!(all.len() > 2, "{all:?}");
    assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
    let (host, port) = all.remove(0);
    (host, u16::try_from(port).expect("a port"))
}

/// Checks the addresses advertised to the gateway and to another client, for each IP family.
fn check(marker: &str, flags: &[&str], families: &[usize], gateway: Option<&str>) {
    let scratch = Scratch::new("gateway");
    let broker = start(&scratch, marker, flags);
    for family in families {
        let [from_gateway, from_other, container] = ADDRESSES[*family];
        let reached = (container.to_owned(), PORT);
        let wanted = gateway.map_or(reached.clone(), |host| (host.to_owned(), PORT));
        assert_eq!(
            advertised_to(from_gateway, container),
            wanted,
            "{marker} {flags:?}"
        );
        assert_eq!(
            advertised_to(from_other, container),
            reached,
            "{marker} {flags:?}"
        );
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_container_advertises_localhost_to_its_gateway_and_its_address_to_others() {
    if !skip::is_root("a container's gateway", "make network namespaces") {
        return;
    }
    // The namespace applies only to this thread and its child processes.
    let host = thread::spawn(|| {
        system::unshare_network();
        let four = ["--listen", "0.0.0.0:9092"];
        check(".dockerenv", &four, &[0, 1], Some("localhost"));
        let both = ["--listen", "[::]:9092"];
        check("run/.containerenv", &both, &[0, 1], Some("localhost"));
        // Without a container marker, the gateway gets no special treatment.
        check("", &four, &[0], None);
    });
    host.join().expect("the host's part");
}

#[test]
fn a_configured_advertised_address_overrides_gateway_detection() {
    if !skip::is_root("advertised before the gateway", "make network namespaces") {
        return;
    }
    let host = thread::spawn(|| {
        system::unshare_network();
        let scratch = Scratch::new("gateway-advertised");
        let flags = [
            "--listen",
            "0.0.0.0:9092",
            "--advertise",
            "queue.example:7000",
        ];
        let broker = start(&scratch, ".dockerenv", &flags);
        for source in &ADDRESSES[0][..2] {
            let wanted = ("queue.example".to_owned(), 7000);
            assert_eq!(advertised_to(source, ADDRESSES[0][2]), wanted);
        }
        assert_eq!(broker.stop().0, Some(0));
    });
    host.join().expect("the host's part");
}
