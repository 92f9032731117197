//! Runs the first block of the security page, which starts a secured cluster of three.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use thalweg_runtime::probe::free_ports;

use super::blocks::split;
use super::outputs::{ACL_EXPLAIN, assert_documented};
use super::{ROOT, THALWEG};
use crate::support::{Scratch, broker::tail, system};

const HOSTS: &str = "--hosts localhost,localhost,localhost";

#[test]
fn ten_lines_of_the_security_page_start_a_secured_cluster_of_three() {
    let page = fs::read_to_string(format!("{ROOT}/src/docs/security.md")).expect("the page");
    let block = split(&page).0.remove(0).text;
    assert!(block.lines().count() <= 10 && block.contains(HOSTS));
    let scratch = Scratch::new("security-page");
    let addresses = free_ports(6).expect("free ports");
    let ports: Vec<u16> = addresses.iter().map(|it| it.port()).collect();
    let hosts = ports
        .chunks(2)
        .map(|it| format!("localhost:{}:{}", it[0], it[1]));
    let hosts = format!("--hosts {}", hosts.collect::<Vec<_>>().join(","));
    let script = format!(
        "trap 'kill $(jobs -p); wait' EXIT
         {}
         thalweg {ACL_EXPLAIN} >explained",
        block.replace(HOSTS, &hosts)
    );
    let programs = Path::new(THALWEG).parent().expect("a directory").display();
    let path = std::env::var("PATH").unwrap_or_default();
    let log = File::create(scratch.path("log")).expect("a file");
    let mut bash = Command::new("bash");
    bash.args(["-exc", &script])
        .current_dir(scratch.path(""))
        .env("PATH", format!("{programs}:{path}"))
        .env(
            "THALWEG_BOOTSTRAP_SERVER",
            format!("localhost:{}", ports[0]),
        )
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("a descriptor"))
        .stderr(log);
    system::die_with_parent(&mut bash);

    let status = bash.status().expect("there is a bash");

    let read = |name: &str| fs::read_to_string(scratch.path(name)).unwrap_or_default();
    let log = read("log");
    assert!(status.success(), "{}", tail(&log));
    assert_eq!(log.matches("SASL_SSL: SASL_SSL, ").count(), 3, "{log}");
    assert!(
        !log.contains("ERROR") && !log.contains("no effect"),
        "{log}"
    );
    assert_documented(ACL_EXPLAIN, &read("explained"));
    let audit = [1, 2, 3].map(|id| read(&format!("thalweg-audit-{id}.log")));
    assert!(audit.concat().contains("User:alice"), "{audit:?}");
}
