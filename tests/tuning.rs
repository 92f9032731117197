//! Checks that the files in `tuning/` parse and work as documented.

mod scripts;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{Broker, Scratch, batch_of, run_failing, serve, skip, system};
use serde_json::Value;
use thalweg_admin::{BrokerKey, Named};

fn tuning(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tuning")
        .join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(tuning(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Lists the file names in a subdirectory of `tuning`, excluding Markdown pages.
fn names(dir: &str) -> Vec<String> {
    let list = fs::read_dir(tuning(dir)).expect("it is there");
    let names = list.map(|entry| entry.expect("readable").file_name());
    let names = names.filter_map(|name| name.into_string().ok());
    names.filter(|name| !name.ends_with(".md")).collect()
}

#[test]
fn every_file_says_what_it_changes_why_how_to_undo_it_and_what_it_gained() {
    let profiles = names("profiles")
        .into_iter()
        .map(|name| format!("profiles/{name}"));
    let files = names("").into_iter().filter(|name| tuning(name).is_file());
    for name in files.chain(profiles) {
        // JSON has no comments, so the profile is documented in the README.
        let text = match name.as_str() {
            "seccomp.json" => read("README.md"),
            _ => read(&name),
        };
        for word in ["# Changes  ", "# Why      ", "# Undo     ", "# Gained   "] {
            assert!(text.contains(word), "{name} has no line \"{word}\"");
        }
    }
}

#[test]
fn the_readme_names_every_file_and_no_other() {
    let readme = read("README.md");
    let rows = readme.lines().filter(|line| line.starts_with("| `"));
    let documented: BTreeSet<&str> = rows.filter_map(|row| row.split('`').nth(1)).collect();

    let mut there: BTreeSet<String> = names("").into_iter().collect();
    assert!(there.remove("profiles"));
    there.insert("profiles/*.toml".to_owned());

    assert_eq!(documented, there.iter().map(String::as_str).collect());
}

#[test]
fn the_helm_chart_has_the_version_of_the_program() {
    let chart = read("helm/Chart.yaml");

    for key in ["version", "appVersion"] {
        let line = format!("{key}: {}", env!("CARGO_PKG_VERSION"));
        assert!(chart.lines().any(|it| it == line), "it lacks {line}");
    }
}

#[test]
fn every_script_parses_and_rejects_unknown_arguments() {
    let scripts = names("").into_iter().filter(|name| name.ends_with(".sh"));
    let scripts: Vec<String> = scripts.collect();
    assert!(!scripts.is_empty());
    for name in scripts {
        let parsed = Command::new("sh").arg("-n").arg(tuning(&name)).output();
        let parsed = parsed.expect("there is a shell");
        assert!(parsed.status.success(), "{name}: {parsed:?}");

        let mut command = Command::new("sh");
        command.arg(tuning(&name)).arg("no-such-word-or-device");
        let (code, printed) = run_failing(command);
        assert_eq!(code, Some(2), "{name}: {printed}");
        assert!(printed.contains("usage:"), "{name}: {printed}");
    }
}

/// Valid unit file keys, from systemd.directives(7).
const UNIT_KEYS: &str = "
    After Description Documentation RequiresMountsFor Wants
    ExecStart ExecStartPre Group KillSignal LimitMEMLOCK LimitNOFILE NoNewPrivileges OOMScoreAdjust
    PrivateTmp ProtectHome ProtectSystem Restart RestartPreventExitStatus RestartSec StateDirectory
    StateDirectoryMode SystemCallErrorNumber SystemCallFilter TimeoutStopSec Type User
    WantedBy";

#[test]
fn the_unit_has_the_sections_of_a_service_and_starts_what_exists() {
    let text = read("thalweg.service");
    let mut sections: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    let mut section = "";
    for line in text
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
    {
        if let Some(name) = line
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            section = name;
        } else {
            let (key, value) = line.split_once('=').expect("KEY=VALUE");
            assert!(UNIT_KEYS.split_whitespace().any(|it| it == key), "{key}");
            sections.entry(section).or_default().insert(key, value);
        }
    }

    let names: Vec<&str> = sections.keys().copied().collect();
    assert_eq!(names, ["Install", "Service", "Unit"]);
    let service = &sections["Service"];
    assert_eq!(service["LimitNOFILE"], "65536");
    assert_eq!(service["LimitMEMLOCK"], "2G");
    let start = service["ExecStart"].split_whitespace().skip(2);
    for flag in start.filter(|word| word.starts_with("--")) {
        assert!(help_of("serve").contains(flag), "serve has no {flag}");
    }
}

fn path_with_thalweg() -> String {
    let bin = Path::new(env!("CARGO_BIN_EXE_thalweg")).parent();
    format!("{}:/usr/bin:/bin", bin.expect("a folder").display())
}

/// `tests/run testcontainers` also runs the script under Testcontainers' modules.
#[test]
fn the_image_start_script_reads_the_environment_and_prints_kafkas_ready_lines() {
    let scratch = Scratch::new("tuning-image");
    let data = scratch.path("data");
    let mut start = Command::new(tuning("image/kafka/docker/run"));
    start
        .env("PATH", path_with_thalweg())
        .env("THALWEG_DEFAULT_DATA_DIR", &data)
        .env("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")
        .env("KAFKA_LISTENERS", "A://127.0.0.1:0,CONTROLLER://:9094")
        .env("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "A:PLAINTEXT")
        .env("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw")
        .args(["KAFKA_NODE_ID=7", "KAFKA_NUM_PARTITIONS=3"]);
    system::die_with_parent(&mut start);

    let broker = Broker::start_command(&data, start);

    for words in [
        "Transitioning from RECOVERY to RUNNING",
        "Kafka Server started",
    ] {
        crate::support::wait_for(words, || broker.banner().contains(words).then_some(()));
    }
    let manifest = fs::read_to_string(data.join("manifest.toml")).expect("it has one");
    let manifest: Value = serde_json::from_str(&manifest).expect("JSON");
    assert_eq!(manifest["cluster_id"], "4L6g3nShT-eMCtK--X86sw");
    assert_eq!(manifest["node"], 7);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn the_image_start_script_uses_log_dirs_from_a_mounted_file() {
    let scratch = Scratch::new("tuning-mounted");
    let (default, named) = (scratch.path("default"), scratch.path("named"));
    let mounted = scratch.path("server.properties");
    let listeners = "listeners=PLAINTEXT://127.0.0.1:0";
    let properties = format!("{listeners}\nlog.dirs={}\n", named.display());
    fs::write(&mounted, properties).expect("a file");
    let script = read("image/kafka/docker/run").replace(
        "/mnt/shared/config/server.properties",
        mounted.to_str().expect("a plain path"),
    );
    // Without the file the broker would listen on port 9092 of every interface.
    assert!(script.contains("tuning-mounted"), "{script}");
    let mut start = Command::new("sh");
    start
        .args(["-c", &script])
        .env("PATH", path_with_thalweg())
        .env("THALWEG_DEFAULT_DATA_DIR", &default);
    system::die_with_parent(&mut start);

    let broker = Broker::start_command(&named, start);

    assert!(named.join("manifest.toml").is_file());
    assert!(!default.exists());
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn systemd_accepts_every_line_of_the_unit() {
    let unit = read("thalweg.service");
    let Some(refused) = refused_lines(&unit) else {
        return skip::lacks("the systemd unit", "there is no systemd-analyze");
    };
    assert!(refused.is_empty(), "{refused:?}");

    let misspelt = unit.replace("LimitNOFILE=", "LimitOpenFiles=");

    let refused = refused_lines(&misspelt).expect("it was there before");
    assert!(
        refused.iter().any(|line| line.contains("LimitOpenFiles")),
        "{refused:?}"
    );
}

/// Returns systemd's errors for individual lines of a unit, or `None` without `systemd-analyze`.
fn refused_lines(unit: &str) -> Option<Vec<String>> {
    let scratch = Scratch::new("tuning-unit");
    let file = scratch.path("thalweg.service");
    fs::write(&file, unit).expect("a file");
    let mut verify = Command::new("systemd-analyze");
    let output = verify.arg("verify").arg(&file).output().ok()?;
    let printed = String::from_utf8_lossy(&output.stderr);
    // Ignore the error that the binary is not installed, which has no line number.
    let has_number = |line: &&str| {
        let (_, rest) = line.split_once("thalweg.service:").unwrap_or_default();
        rest.starts_with(|it: char| it.is_ascii_digit())
    };
    let lines = printed.lines().filter(has_number);
    Some(lines.map(str::to_owned).collect())
}

fn help_of(command: &str) -> String {
    let mut help = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    let output = help.args([command, "--help"]).output().expect("it runs");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn the_limits_are_lines_that_pam_reads_and_enough_for_a_broker() {
    let text = read("limits.conf");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let fields: Vec<Vec<&str>> = lines
        .map(|line| line.split_whitespace().collect())
        .collect();

    assert_eq!(
        fields,
        [
            ["thalweg", "-", "memlock", "2097152"],
            ["thalweg", "-", "nofile", "65536"]
        ]
    );
}

#[test]
fn the_profiles_name_only_keys_that_the_broker_knows_and_a_broker_starts_with_each() {
    for name in names("profiles") {
        let text = read(&format!("profiles/{name}"));
        let lines = text
            .lines()
            .filter(|line| !line.starts_with('#') && !line.is_empty());
        for line in lines {
            let (key, _) = line.split_once(" = ").expect("key = value");
            let known = matches!(BrokerKey::look_up(key), Named::Key(_));
            assert!(known, "{name}: {key}");
        }
        let scratch = Scratch::new("tuning-profile");
        let file = tuning("profiles").join(&name);
        let file = file.to_str().expect("a plain path");
        let broker = Broker::start(
            &scratch.path("data"),
            &["--allow-buffered", "--config", file],
        );
        assert_eq!(broker.stop().0, Some(0));
    }
}

#[test]
fn the_image_copies_what_it_builds_and_its_command_is_one_of_ours() {
    let text = read("Dockerfile");
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(lines[0].starts_with("FROM rust:"));
    assert!(
        lines
            .iter()
            .any(|line| line.contains("cargo build --profile dist --locked"))
    );
    let command = lines.iter().find_map(|line| line.strip_prefix("CMD "));
    let command: Vec<String> =
        serde_json::from_str(command.expect("a command")).expect("an array of words");
    // Everything below /etc comes from the folder `image`.
    let file = command[0].strip_prefix("/etc/").expect("a start file");
    let file = fs::metadata(tuning("image").join(file)).expect("it is there");
    assert_ne!(file.permissions().mode() & 0o111, 0, "not executable");
    let copied = "COPY --chown=thalweg:thalweg tuning/image/kafka /etc/kafka";
    assert!(lines.contains(&copied), "no {copied}");
    // The user of Apache Kafka's image.
    assert!(text.contains("useradd --uid 1000 ") && lines.contains(&"USER 1000"));
}

#[test]
fn the_image_names_its_volume_only_as_a_default_that_log_dirs_overrides() {
    let text = read("Dockerfile").replace("\\\n", " ");

    let variables = text.lines().filter_map(|line| line.strip_prefix("ENV "));
    let variables: Vec<&str> = variables.flat_map(str::split_whitespace).collect();

    assert!(variables.contains(&"THALWEG_DEFAULT_DATA_DIR=/data"));
    let overrides_file = |it: &&str| it.starts_with("KAFKA_LOG_DIR");
    assert!(!variables.iter().any(overrides_file), "{variables:?}");
}

#[test]
fn the_images_user_owns_its_volume_and_the_folders_where_kafkas_user_can_write() {
    let text = read("Dockerfile").replace("\\\n", " ");
    let folders = "/data /etc/kafka /etc/kafka/secrets /mnt/shared/config /opt/kafka /usr/logs \
        /var/lib/kafka /var/lib/kafka/data";

    let mut commands = text.lines().flat_map(|line| line.split("&&"));
    let install = "install -d -m 775 -o thalweg -g root ";
    let owned = commands.find_map(|command| command.trim().strip_prefix(install));

    let owned: Vec<&str> = owned.expect(install).split_whitespace().collect();
    for dir in folders.split_whitespace() {
        assert!(owned.contains(&dir), "{dir} is not in {owned:?}");
    }
}

#[test]
fn the_unit_allows_reading_whether_the_clock_is_synchronised() {
    let unit = read("thalweg.service");
    let filters = unit
        .lines()
        .filter_map(|line| line.strip_prefix("SystemCallFilter="));
    let allowed: Vec<&str> = filters.flat_map(str::split_whitespace).collect();

    // `@system-service` has neither, and the C library may use either.
    for call in ["adjtimex", "clock_adjtime"] {
        assert!(allowed.contains(&call), "{call}");
    }
}

const RING: [&str; 3] = ["io_uring_enter", "io_uring_register", "io_uring_setup"];

/// Returns the system calls that the profile allows unconditionally.
fn allowed(profile: &Value) -> BTreeSet<&str> {
    let rules = profile["syscalls"].as_array().expect("rules");
    let plain = rules
        .iter()
        .filter(|rule| rule["action"] == "SCMP_ACT_ALLOW" && rule.get("args").is_none());
    let names = plain.flat_map(|rule| rule["names"].as_array().expect("names"));
    names.map(|name| name.as_str().expect("a name")).collect()
}

fn profile() -> Value {
    serde_json::from_str(&read("seccomp.json")).expect("JSON")
}

/// System calls that Docker's default profile denies, or allows only with a capability.
const PRIVILEGED: &str = "
    acct add_key bpf chroot clock_settime delete_module fanotify_init finit_module fsconfig fsmount
    fsopen fspick init_module ioperm iopl kcmp kexec_load keyctl lookup_dcookie mbind mount
    mount_setattr move_mount open_by_handle_at open_tree perf_event_open pidfd_getfd pivot_root
    process_madvise process_vm_readv process_vm_writev ptrace quotactl reboot request_key
    set_mempolicy setdomainname sethostname setns settimeofday stime swapoff swapon syslog umount2
    unshare userfaultfd vhangup";

#[test]
fn the_container_profile_allows_io_uring_and_nothing_that_needs_a_capability() {
    let profile = profile();

    assert_eq!(profile["defaultAction"], "SCMP_ACT_ERRNO");
    let allowed = allowed(&profile);
    for call in RING {
        assert!(allowed.contains(call), "{call}");
    }
    for call in PRIVILEGED.split_whitespace() {
        assert!(!allowed.contains(call), "{call}");
    }
    // Creating namespaces stays denied: clone is allowed only without namespace flags.
    let rules = profile["syscalls"].as_array().expect("rules");
    let clone = rules
        .iter()
        .find(|rule| rule["names"][0] == "clone")
        .expect("a rule");
    assert_eq!(clone["args"][0]["value"], 0x7E02_0000);
    assert_eq!(clone["args"][0]["op"], "SCMP_CMP_MASKED_EQ");
    assert!(!allowed.contains("clone") && !allowed.contains("clone3"));
}

#[test]
fn the_container_profile_allows_only_socket_families_that_dockers_default_does() {
    let profile = profile();
    let rules = profile["syscalls"].as_array().expect("rules").iter();

    let sockets = rules.filter(|rule| rule["names"][0] == "socket");
    let families = sockets.map(|rule| {
        assert_eq!(rule["args"][0]["op"], "SCMP_CMP_EQ");
        rule["args"][0]["value"].as_i64().expect("a family") as i32
    });

    let needed = [
        libc::AF_UNIX,
        libc::AF_INET,
        libc::AF_INET6,
        libc::AF_NETLINK,
    ];
    assert_eq!(families.collect::<Vec<_>>(), needed);
    assert!(!allowed(&profile).contains("socket"));
}

#[test]
fn the_image_has_the_public_cas() {
    let text = read("Dockerfile");

    let (_, last_stage) = text.rsplit_once("\nFROM ").expect("two stages");

    let mut commands = last_stage.lines().filter(|line| line.starts_with("RUN "));
    assert!(commands.any(|line| line.contains(" ca-certificates")));
}

/// Reads the system call numbers, by name, from the kernel headers.
fn syscall_numbers() -> Option<BTreeMap<String, i64>> {
    let header = "asm/unistd_64.h";
    let folders = ["/usr/include/x86_64-linux-gnu", "/usr/include"];
    let text = folders
        .iter()
        .find_map(|dir| fs::read_to_string(Path::new(dir).join(header)).ok())?;
    let numbered = text.lines().filter_map(|line| {
        let mut words = line.strip_prefix("#define __NR_")?.split_whitespace();
        Some((words.next()?.to_owned(), words.next()?.parse().ok()?))
    });
    Some(numbered.collect())
}

/// Applies the seccomp profile to `command`, also denying the calls in `except`. Conditions on
/// arguments are ignored, so conditionally allowed calls are always allowed.
fn confine(command: &mut Command, numbers: &BTreeMap<String, i64>, except: &[&str]) {
    const REFUSED: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
    let profile = profile();
    let mut calls = Vec::new();
    for rule in profile["syscalls"].as_array().expect("rules") {
        let outcome = match rule["action"].as_str() {
            Some("SCMP_ACT_ALLOW") => libc::SECCOMP_RET_ALLOW,
            _ => libc::SECCOMP_RET_ERRNO | rule["errnoRet"].as_u64().expect("a number") as u32,
        };
        let names = rule["names"].as_array().expect("names").iter();
        let names = names
            .filter_map(Value::as_str)
            .filter(|name| !except.contains(name));
        calls.extend(names.filter_map(|name| Some((*numbers.get(name)?, outcome))));
    }
    system::filter_calls(command, &calls, REFUSED);
}

/// Checks that a broker works and reports `driver` under the profile minus the calls in `except`.
fn check_confined(numbers: &BTreeMap<String, i64>, except: &[&str], driver: &str) {
    let scratch = Scratch::new("tuning-seccomp");
    let data_dir = scratch.path("data");
    let mut command = serve(&data_dir, &["--cores", "2", "--allow-buffered"]);
    confine(&mut command, numbers, except);

    let broker = Broker::start_command(&data_dir, command);

    let mut client = broker.connect();
    client.create_topic("t", 2);
    let value = bytes::Bytes::from_static(b"under a filter");
    assert_eq!(client.produce("t", 1, Some(batch_of(&[&value]))), (0, 0));
    assert_eq!(client.read_all("t", 1), [(0, value)]);
    let printed = broker.banner();
    assert!(
        printed.contains(&format!("driver       {driver}")),
        "{printed}"
    );
    let option = "--security-opt seccomp=tuning/seccomp.json";
    assert_eq!(broker.log().contains(option), !except.is_empty());
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_broker_works_under_the_seccomp_profile_and_logs_advice_without_io_uring() {
    let Some(numbers) = syscall_numbers() else {
        return skip::skipped(
            "the container profile",
            "there are no kernel headers of x86-64",
        );
    };

    check_confined(&numbers, &[], "io_uring");
    check_confined(&numbers, &RING, "threads");
}
