//! Style checks on the source tree: lengths, names and module dependencies.
//!
//! Each test reads the tree as text and lists every violation with its location, so that one run is
//! enough to fix them all. Comments and literals are blanked before code is checked.

mod blocking;
mod functions;
mod internals;
mod manifests;
mod manual;
mod planted;
mod source;
mod submodules;
mod unused;
mod vocabulary;
mod web;

use source::{all_rust_files, files, has_word, is_test_file, names, root, rust_files, subdirs};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

const FILE_LINES_MAX: usize = 600;
const LINE_CHARS_MAX: usize = 100;
/// A function that is one flat `match` may be longer.
const FUNCTION_LINES_MAX: usize = 80;
/// The line limit of the event loop file, from its first `impl`. The loop must contain no logic.
const EVENT_LOOP_LINES_MAX: usize = 99;

/// The top-level modules, lowest layer first, and the modules each may use. Adding a dependency is
/// a design decision.
const MODULES: &[(&str, &str)] = &[
    ("base", ""),
    ("wire", "base"),
    ("access", "base"),
    ("files", "base"),
    ("tls", "base files"),
    ("runtime", "base"),
    ("glommio", "runtime"),
    ("framing", "base wire runtime"),
    ("journal", "base runtime"),
    ("log", "base wire runtime journal"),
    ("cluster", "base wire access runtime journal log"),
    ("replication", "base runtime journal log cluster"),
    ("peers", "base wire access runtime framing cluster"),
    ("tier", "base wire runtime journal log cluster"),
    ("groups", "base"),
    ("txn", "base"),
    ("shares", "base"),
    ("admin", "base wire log cluster"),
    (
        "shard",
        "base wire access runtime framing journal log cluster replication peers groups txn shares \
         admin tier",
    ),
    ("store", "runtime"),
    ("client", "base wire access files tls"),
    ("mirror", "base wire access client"),
    ("load", "base wire client"),
    ("schema", "base"),
    (
        "console",
        "base wire access tls runtime mirror client schema",
    ),
    (
        "server",
        "base wire access files tls runtime glommio journal log cluster admin shard client schema \
         console store",
    ),
    (
        "cli",
        "base wire access files tls runtime journal log cluster groups admin shard server \
         mirror client load schema console store tier",
    ),
];

/// The crates in `src` that only serve the build, and are not modules of the program.
const BUILD_CRATES: &[&str] = &["features", "protobuf-build"];

/// The modules that implement drivers.
const SYSTEM_MODULES: &[&str] = &["runtime", "glommio"];
/// Identifiers that only they may use.
const SYSTEM_WORDS: &[&str] = &["unsafe", "io_uring", "libc"];
/// Standard library items that only `runtime` and modules that run outside shards may use.
const STD_WORDS: &[&str] = &[
    "RefCell",
    "UnsafeCell",
    "Mutex",
    "RwLock",
    "Condvar",
    "atomic",
    "mpsc",
    "std::thread",
    "thread::spawn",
    "SystemTime",
    "Instant::now",
];
const STD_MODULES: &[&str] = &[
    "runtime", "glommio", "tls", "client", "load", "schema", "console", "server", "cli", "store",
];

const LOG_LEVELS: &[&str] = &["error", "warn", "info", "debug", "trace"];

/// The entries allowed in the repository root, besides hidden and git-ignored files.
const TOP: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "LICENSE",
    "README.md",
    "src",
    "tuning",
    "benches",
    "loadgen",
    "tests",
];

#[test]
fn modules_use_only_their_allowed_dependencies() {
    let mut violations = Vec::new();
    for source in rust_files("src") {
        let Some(module) = source
            .module()
            .filter(|it| !BUILD_CRATES.contains(&it.as_str()))
        else {
            continue;
        };
        let Some((_, allowed)) = MODULES.iter().find(|(name, _)| *name == module) else {
            violations.push(format!(
                "{}: {module} is not a module of src/lib.rs",
                source.path
            ));
            continue;
        };
        for (line, used) in source.names_after("thalweg_") {
            let is_module = MODULES.iter().any(|(name, _)| *name == used);
            if is_module && used != module && !allowed.split(' ').any(|name| name == used) {
                violations.push(format!(
                    "{}:{line}: {module} may not use {used}",
                    source.path
                ));
            }
        }
    }
    check("a module dependency that is not allowed", violations);
}

#[test]
fn files_lines_and_functions_stay_short() {
    let mut violations = Vec::new();
    for source in all_rust_files() {
        let lines = source.text.lines().count();
        if lines > FILE_LINES_MAX {
            violations.push(format!(
                "{}: {lines} lines, at most {FILE_LINES_MAX}",
                source.path
            ));
        }
        for (index, line) in source.text.lines().enumerate() {
            let chars = line.chars().count();
            if chars > LINE_CHARS_MAX {
                violations.push(format!(
                    "{}:{}: a line of {chars} characters",
                    source.path,
                    index + 1
                ));
            }
        }
        for (line, name, length) in source.functions() {
            let function = source.code.lines().skip(line - 1).take(length);
            if length > FUNCTION_LINES_MAX && !functions::is_flat_match(function) {
                violations.push(format!(
                    "{}:{line}: fn {name} has {length} lines",
                    source.path
                ));
            }
        }
    }
    check("a file, line or function is too long", violations);
}

#[test]
fn the_event_loop_stays_under_a_hundred_lines() {
    let sources = rust_files("src/runtime/real");
    let event_loop = sources
        .iter()
        .find(|source| source.path.ends_with("/event_loop.rs"))
        .expect("the loop is in event_loop.rs");

    let lines = event_loop.code.lines();
    let of_impls: Vec<&str> = lines.skip_while(|line| !line.starts_with("impl")).collect();

    let length = of_impls.len();
    assert!(
        of_impls.iter().any(|line| has_word(line, "fn run")),
        "no loop"
    );
    assert!(
        length <= EVENT_LOOP_LINES_MAX,
        "{}: {length} lines from its first impl on, at most {EVENT_LOOP_LINES_MAX}",
        event_loop.path
    );
}

#[test]
fn every_module_has_a_header() {
    let mut violations = Vec::new();
    for (module, _) in MODULES {
        check_header(&format!("src/{module}/lib.rs"), &mut violations);
    }
    check("a module without a header", violations);
}

#[test]
fn every_module_header_lists_its_allowed_dependencies() {
    let mut violations = Vec::new();
    for (module, allowed) in MODULES {
        let header = root().join("src").join(module).join("lib.rs");
        let header = fs::read_to_string(header).expect("every module has a lib.rs");
        let (_, declared) = header.split_once("May use:").expect("it says so");
        let declared = declared.split('.').next().unwrap_or_default();
        let named: BTreeSet<&str> = declared.split('`').skip(1).step_by(2).collect();
        let allowed: BTreeSet<&str> = allowed.split_whitespace().collect();
        if named != allowed && !declared.contains("every module") {
            violations.push(format!("src/{module}/lib.rs: {named:?}, not {allowed:?}"));
        }
    }
    check("a module header that disagrees with MODULES", violations);
}

/// Checks that a module header has its "Knows:", "Must not know:" and "May use:" lines.
fn check_header(path: &str, violations: &mut Vec<String>) {
    let header = root().join(path);
    let text = fs::read_to_string(&header).unwrap_or_default();
    let comment: String = text
        .lines()
        .take_while(|line| line.starts_with("//!"))
        .collect();
    for wanted in ["Knows:", "Must not know:", "May use:"] {
        if !comment.contains(wanted) {
            violations.push(format!("{path}: the header lacks \"{wanted}\""));
        }
    }
}

#[test]
fn only_runtime_touches_the_system() {
    let mut violations = Vec::new();
    for source in rust_files("src") {
        let module = source.module().unwrap_or_default();
        let mut words = Vec::new();
        if !SYSTEM_MODULES.contains(&module.as_str()) {
            words.extend_from_slice(SYSTEM_WORDS);
        }
        if !STD_MODULES.contains(&module.as_str()) {
            words.extend_from_slice(STD_WORDS);
        }
        for (index, line) in source.code.lines().enumerate() {
            for word in words.iter().filter(|word| has_word(line, word)) {
                violations.push(format!("{}:{}: {word}", source.path, index + 1));
            }
        }
    }
    check("a word that belongs to `runtime`", violations);
}

#[test]
fn every_module_that_logs_and_its_ancestors_are_listed_as_loggers() {
    let has_logging = |source: &&source::Source| {
        let logs_at = |level| source.code.contains(&format!("thalweg_base::{level}!"));
        !is_test_file(&source.path) && LOG_LEVELS.iter().any(logs_at)
    };
    let mut expected = BTreeSet::new();
    for source in rust_files("src").iter().filter(has_logging) {
        let module = source.path.trim_start_matches("src/");
        let module = module.trim_end_matches(".rs").trim_end_matches("/mod");
        let module = module.trim_end_matches("/lib");
        let mut name = "thalweg".to_owned();
        for part in module.split('/') {
            expected.insert(name.clone());
            name = format!("{name}.{part}");
        }
        expected.insert(name);
    }

    let text = fs::read_to_string(root().join("src/admin/loggers.rs")).expect("it is there");
    let (_, list) = text.split_once("const LOGGERS:").expect("the list");
    let (list, _) = list.split_once("];").expect("the end of the list");
    let listed: Vec<&str> = list.split('"').skip(1).step_by(2).collect();

    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    assert_eq!(listed, expected, "LOGGERS of src/admin/loggers.rs");
}

#[test]
fn crates_log_only_through_the_macros_of_base() {
    let mut violations = Vec::new();
    for source in rust_files("src") {
        for (line, name) in source.names_after("tracing::") {
            if LOG_LEVELS.contains(&name.as_str()) {
                violations.push(format!("{}:{line}: tracing::{name}", source.path));
            }
        }
    }
    check("a log target that is not a logger name", violations);
}

/// A further call would remove records without the proof that `src/log/removal.rs` requires.
#[test]
fn only_the_known_places_truncate_or_drop_a_stream() {
    let mut found = Vec::new();
    for source in rust_files("src") {
        let is_checked = source.module().is_some_and(|it| it != "journal");
        for call in ["journal.truncate(", "journal.drop_stream("] {
            let calls = source.code.matches(call).filter(|_| is_checked);
            found.extend(calls.map(|_| source.path.clone()));
        }
    }

    found.sort();
    let known = [
        "src/cluster/history.rs", // a stream without entries
        "src/log/damage.rs",      // a lost tail, which has no records
        "src/log/removal.rs",
        "src/log/replicated.rs", // an empty log
        "src/log/set_aside.rs",  // a copy that the operator deletes
        "src/log/table.rs",      // a deleted topic
    ];
    assert_eq!(found, known);
}

/// Unit tests are in a module named `tests`, either inline or in the file `tests.rs`.
#[test]
fn unit_tests_have_one_of_two_forms() {
    let mut violations = Vec::new();
    for source in rust_files("src") {
        let path = &source.path;
        let before_tests = source.code.split("mod tests {").next().unwrap_or_default();
        if !is_test_file(path) && before_tests.contains("#[test]") {
            violations.push(format!("{path}: a test outside of a module `tests`"));
        }
        if source.code.contains("#[path") || path.ends_with("/tests/mod.rs") {
            violations.push(format!("{path}: tests that are not reached by `tests.rs`"));
        }
    }
    check("unit tests in another form", violations);
}

#[test]
fn no_unfinished_work_is_marked_in_the_tree() {
    let marks = [
        concat!("#[ign", "ore"),
        concat!("to", "do!"),
        concat!("unimpl", "emented!"),
        concat!("FIX", "ME"),
        concat!("XX", "X"),
    ];
    check("work left open", find_in_tree(&marks));
}

#[test]
fn the_tree_has_no_machine_specific_paths() {
    let paths = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("/ho", "me/"),
    ];
    check("a path of one machine", find_in_tree(&paths));
}

#[test]
fn the_repository_root_has_only_allowed_entries() {
    let violations = names(&root())
        .into_iter()
        .filter(|name| !name.starts_with('.') && !TOP.contains(&name.as_str()))
        .filter(|name| name != "target" && name != "thalweg-data")
        .filter(|name| name != "thalweg-secure")
        .filter(|name| !name.starts_with("thalweg-demo-"))
        .collect();
    check(
        "a name that does not belong at the top of the tree",
        violations,
    );
}

#[test]
fn the_crate_map_matches_the_directories() {
    let readme = fs::read_to_string(root().join("src/docs/internals.md")).expect("it is there");
    let map = map_of(&readme).expect("it has a map of the modules");

    let modules: BTreeSet<String> = subdirs("src").into_iter().collect();

    let missing = modules
        .difference(&map)
        .map(|module| format!("{module}: not on the map"));
    let stale = map
        .difference(&modules)
        .map(|module| format!("{module}: on the map, not in src/"));
    check(
        "the crate map of internals.md differs from src/",
        missing.chain(stale).collect(),
    );
}

/// Returns the first code span of each row or item under the heading of the module map.
fn map_of(readme: &str) -> Option<BTreeSet<String>> {
    let is_map = |line: &str| {
        let line = line.to_lowercase();
        line.starts_with('#') && (line.contains("map") || line.contains("modules"))
    };
    let mut lines = readme.lines().skip_while(|line| !is_map(line));
    lines.next()?;
    let rows = lines
        .take_while(|line| !line.starts_with('#'))
        .filter(|line| line.starts_with('|') || line.starts_with("- "))
        .filter_map(|line| line.split('`').nth(1))
        .map(|name| {
            name.trim_start_matches("src/")
                .trim_end_matches('/')
                .to_string()
        });
    Some(rows.collect())
}

fn check(what: &str, violations: Vec<String>) {
    assert!(
        violations.is_empty(),
        "{what}:\n  {}",
        violations.join("\n  ")
    );
}

/// Returns the location of every occurrence of `marks` in the tree's text files.
fn find_in_tree(marks: &[&str]) -> Vec<String> {
    let mut violations = BTreeMap::new();
    for path in files("").into_iter().filter(|path| path != "Cargo.lock") {
        let Ok(text) = fs::read_to_string(root().join(&path)) else {
            continue;
        };
        for (index, line) in text.lines().enumerate() {
            for mark in marks.iter().filter(|mark| has_word(line, mark)) {
                violations.insert((path.clone(), index + 1), mark.to_string());
            }
        }
    }
    violations
        .iter()
        .map(|((path, line), mark)| format!("{path}:{line}: {mark}"))
        .collect()
}

#[test]
fn the_map_is_read_from_rows_and_items() {
    let readme =
        "# T\n## Map\n| module | job |\n| `base` | units |\n- `src/wire/`: bytes\n## Next\n";
    let map = map_of(readme).expect("there is a map");
    assert_eq!(map.into_iter().collect::<Vec<_>>(), ["base", "wire"]);
    assert!(map_of("# T\nno such heading").is_none());
}

#[test]
fn the_mirror_leaves_the_messages_of_the_protocol_to_the_client() {
    let sources = rust_files("src/mirror").into_iter();
    let violations = sources.filter(|it| it.code.contains("thalweg_wire::messages"));

    check(
        "a request outside `client`",
        violations.map(|it| it.path).collect(),
    );
}
