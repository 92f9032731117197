//! Rejects new calls that can wait for a pipe, a file system or a name server, in the code that
//! cores run.

use std::collections::BTreeMap;

use super::check;
use super::source::{has_word, rust_files};

/// The calls that can wait, and the names that lead to them. Dropping a shared `File` closes it.
const BLOCKING: &str = "fs:: File::open File::create File::options OpenOptions::new open_file( \
    .exists() .is_file() .is_dir() .canonicalize() .sync_all() .sync_data() read_at( write_at( \
    write_durably( space_of( to_socket_addrs address::resolve .resolve() resolve_own( \
    TcpStream::connect connect_timeout( ureq:: Command::new thread::sleep print! println! eprint! \
    eprintln! dbg! stdin() stdout() stderr() open_cached( Arc<File> runtime::probe crate::probe \
    open_in( unlink_in( thalweg_files::read_bytes thalweg_files::read_text";

/// The paths whose code no core runs. Cores call into `server` only through `security` and the log.
const NOT_ON_CORES: &str = "src/cli/ src/client/ src/console/ src/load/ src/runtime/probe/ \
    src/runtime/conformance src/runtime/real/rig.rs src/runtime/shadow.rs src/runtime/screen.rs \
    src/runtime/process.rs src/runtime/terminal.rs src/server/ src/protobuf-build/ src/files/";
const ON_CORES: [&str; 2] = ["src/server/security/", "src/server/logs/"];

/// The other files with such calls: how many lines have one, and why no event loop waits there.
/// Move a new call to another thread before you raise a number.
const KNOWN: &[(&str, usize, &str)] = &[
    ("src/base/address/mod.rs", 3, "its callers are checked"),
    ("src/base/random.rs", 1, "tests"),
    ("src/glommio/executor.rs", 1, "awaited"),
    ("src/glommio/files.rs", 5, "awaited"),
    ("src/runtime/log_queue.rs", 2, "its thread"),
    ("src/runtime/prefault.rs", 1, "its thread"),
    ("src/runtime/real/bind.rs", 1, "its thread"),
    ("src/runtime/real/descriptors.rs", 1, "before serving"),
    ("src/runtime/real/dial.rs", 1, "its thread"),
    ("src/runtime/real/directory.rs", 7, "before serving"),
    ("src/runtime/real/files.rs", 18, "before serving, `helper`"),
    ("src/runtime/real/helper.rs", 3, "its thread"),
    ("src/runtime/real/open_files.rs", 1, "never waits"),
    ("src/runtime/real/ring/threads/workers.rs", 4, "its threads"),
    ("src/runtime/real/run.rs", 1, "before serving"),
    ("src/runtime/real/shim.rs", 2, "injected faults"),
    ("src/runtime/real/socket_memory.rs", 1, "its thread"),
    ("src/runtime/real/stop.rs", 1, "its thread"),
    ("src/runtime/real/volatile.rs", 5, "injected faults"),
    ("src/runtime/real/watchdog.rs", 4, "its thread"),
    ("src/runtime/sim/turn_limit.rs", 2, "its thread"),
    ("src/runtime/system.rs", 9, "its callers are checked"),
    ("src/server/security/audit.rs", 5, "its thread"),
    ("src/server/security/certificates.rs", 2, "its thread"),
    ("src/server/security/fixtures.rs", 3, "tests"),
    ("src/server/security/http.rs", 4, "the thread of `jwks`"),
    ("src/server/security/jwks.rs", 1, "its thread"),
    ("src/server/security/sasl.rs", 1, "startup"),
    ("src/server/security/users.rs", 1, "startup"),
    ("src/server/security/warnings.rs", 1, "startup"),
    ("src/store/providers.rs", 1, "startup"),
    ("src/tls/settings.rs", 1, "startup, `certificates`"),
];

fn is_blocking(line: &str) -> bool {
    // Importing a type calls nothing.
    let imported = line
        .strip_prefix("use ")
        .and_then(|it| it.split_once("fs::"));
    let is_import = imported.is_some_and(|(_, names)| {
        let mut names = names.split([',', '{', ' ']);
        !names.any(|name| name.starts_with(char::is_lowercase))
    });
    !is_import && (BLOCKING.split_whitespace()).any(|call| has_word(line, call))
}

fn may_run_on_a_core(path: &str) -> bool {
    let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
    let is_elsewhere = (NOT_ON_CORES.split_whitespace()).any(|it| path.starts_with(it));
    !is_test && (!is_elsewhere || ON_CORES.iter().any(|it| path.starts_with(it)))
}

#[test]
fn no_core_gets_a_new_call_that_can_block() {
    let mut found: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for source in rust_files("src") {
        // Test modules come last in a file.
        let code = source.code.split("#[cfg(test)]\nmod tests").next();
        let lines = (1..).zip(code.unwrap_or_default().lines());
        let lines = lines.filter(|(_, line)| may_run_on_a_core(&source.path) && is_blocking(line));
        found.insert(source.path.clone(), lines.map(|it| it.0).collect());
    }

    let violations = found.iter().filter_map(|(path, lines)| {
        let known = KNOWN.iter().find(|it| it.0 == path).map_or(0, |it| it.1);
        (lines.len() != known).then(|| format!("{path}: lines {lines:?}, and KNOWN has {known}"))
    });
    check("a call that can block a core", violations.collect());
}

#[test]
fn files_pipes_and_name_servers_count_as_blocking() {
    for line in [
        "let text = std::fs::read(path)?;",
        "use std::fs::read;",
        "eprintln!(\"\");",
        "(host, port).to_socket_addrs()",
    ] {
        assert!(is_blocking(line), "{line}");
    }
    assert!(!is_blocking("use std::fs::File;") && !is_blocking("refs::all()"));
    assert!(may_run_on_a_core("src/shard/tick.rs") && may_run_on_a_core("src/server/logs/mod.rs"));
    assert!(!may_run_on_a_core("src/cli/topic.rs"));
}
