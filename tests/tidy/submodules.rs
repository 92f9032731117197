//! Dependency rules between the submodules of large modules.
//!
//! A submodule is a directory in a top-level module. Imports from another submodule must use the
//! full path, `crate::SUBMODULE::NAME`, so that these tests can see the dependency.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{Source, files, has_word, is_test_file, rust_files, subdirs};
use super::{check, check_header};

/// The dependency rules of a module with submodules.
struct Layered {
    module: &'static str,
    /// The module's main type, and the submodules that may use it because they add methods to it.
    facade: (&'static str, &'static str),
    /// The module's parts with shared types, which every submodule may use.
    shared: &'static str,
    /// The submodules, lowest layer first, and what each may use. Adding a dependency is a design
    /// decision.
    submodules: &'static [(&'static str, &'static str)],
}

const LAYERED: &[Layered] = &[
    Layered {
        module: "server",
        facade: ("Startup", ""),
        shared: "",
        submodules: &[
            ("logs", ""),
            ("values", ""),
            ("config_file", "values"),
            ("data_dir", "config_file"),
            ("machine", "config_file"),
            ("peers", "sockets config_file data_dir"),
            ("settings", "logs values config_file data_dir machine peers"),
            ("security", "config_file data_dir settings"),
            ("http", "machine settings bind security"),
            ("offline", "data_dir"),
            (
                "doctor",
                "sockets config_file data_dir machine peers settings security offline",
            ),
        ],
    },
    Layered {
        module: "journal",
        facade: ("Journal", ""),
        shared: "damage entry error requests scheduler",
        submodules: &[
            ("sharing", ""),
            ("format", ""),
            ("index", "format"),
            ("files", "format index"),
            ("write", "format index files sharing"),
            ("read", "format index"),
            ("recovery", "format index read"),
            ("cleaning", "format index files write read"),
            ("sorting", "format index files write read cleaning"),
        ],
    },
    Layered {
        module: "shard",
        facade: (
            "Shard",
            "api changes health metrics safeguards shard_moves testing workarounds",
        ),
        shared: "reservation timers",
        submodules: &[
            ("reservation", ""),
            ("config", ""),
            ("connection", "config"),
            (
                "message",
                "config connection peer_protocol metadata shard_moves",
            ),
            ("peer_protocol", "message"),
            ("view", "config clients metadata cluster"),
            ("workarounds", "config connection message view machine"),
            (
                "clients",
                "config connection workarounds metrics message turn",
            ),
            ("partitions", "message turn"),
            ("metadata", "config message turn"),
            ("coordinator", "partitions message turn"),
            (
                "share_partitions",
                "config coordinator partitions message turn",
            ),
            ("shard_moves", "config message turn partitions machine stop"),
            ("safeguards", "config metadata api machine"),
            ("health", "message turn peer_protocol machine"),
            (
                "metrics",
                "connection clients partitions metadata coordinator peer_protocol view api \
                 message turn machine",
            ),
            (
                "changes",
                "config message turn clients partitions metadata machine",
            ),
            (
                "api",
                "config connection workarounds message turn clients partitions metadata \
                 coordinator peer_protocol view metrics machine",
            ),
            (
                "testing",
                "config connection clients partitions metadata shard_moves \
                 metrics api cluster membership stop machine",
            ),
        ],
    },
];

/// The maximum number of files in one directory of a layered module.
const FILES_MAX: usize = 16;

/// Tolerated violations of the dependency rules. The list may only shrink.
const KNOWN_VIOLATIONS: &[&str] = &[];

/// Files that are tolerated in an import cycle. The list may only shrink.
const KNOWN_CYCLES: &[&str] = &[];

impl Layered {
    /// Returns a file's submodule and its allowed dependencies, or `None` for top-level files and
    /// tests.
    fn row(&self, source: &Source) -> Option<(&str, &str)> {
        let path = source.path.strip_prefix("src/")?;
        let (submodule, _) = path
            .strip_prefix(self.module)?
            .strip_prefix('/')?
            .split_once('/')?;
        let mut rows = self.submodules.iter();
        rows.find(|(name, _)| *name == submodule).copied()
    }

    /// Returns whether this file may add methods to the module's main type.
    fn may_extend(&self, source: &Source) -> bool {
        let (_, extended_by) = self.facade;
        let extends = |(current, _)| extended_by.split(' ').any(|name| name == current);
        self.row(source).is_none_or(extends)
    }

    /// Returns a file's forbidden dependencies, with their line numbers.
    fn violations(&self, source: &Source) -> Vec<(usize, String)> {
        let Some((current, allowed)) = self.row(source) else {
            return Vec::new();
        };
        let (facade, _) = self.facade;
        let mut violations = Vec::new();
        let may_use = |name: &str| {
            let mut known = allowed.split(' ').chain(self.shared.split(' '));
            name == current || known.any(|it| it == name)
        };
        let lines: Vec<&str> = source.code.lines().collect();
        for (line, used) in source.names_after("crate::") {
            // Uses of the main type are checked below.
            if !may_use(&used) && !has_word(lines[line - 1], facade) {
                violations.push((line, format!("{current} may not use {used}")));
            }
        }
        for (number, line) in lines.into_iter().enumerate() {
            if has_word(line, facade) && !self.may_extend(source) {
                violations.push((number + 1, format!("{current} must not know {facade}")));
            }
            if has_word(line, "super::super") && !source.is_test_line(number) {
                violations.push((number + 1, "super::super hides a dependency".to_owned()));
            }
        }
        violations
    }
}

/// Fails for each violation that is not in `known`, and for each entry of `known` that no longer
/// occurs. `found` holds (location, name) pairs.
fn check_all_but(what: &str, known: &[&str], found: Vec<(String, String)>) {
    let is_fixed = |name: &&&str| found.iter().all(|(_, other)| other != **name);
    let fixed = known.iter().filter(is_fixed);
    let fixed = fixed.map(|name| format!("{name}: fixed, take it off its list"));
    let is_new = |(_, name): &&(String, String)| !known.contains(&name.as_str());
    let new = found.iter().filter(is_new);
    let new = new.map(|(location, name)| format!("{location}: {name}"));
    check(what, new.chain(fixed).collect());
}

#[test]
fn submodules_use_only_their_allowed_dependencies() {
    let mut violations = Vec::new();
    for layered in LAYERED {
        for source in rust_files(&format!("src/{}", layered.module)) {
            let path = &source.path;
            let found = layered.violations(&source).into_iter();
            violations.extend(
                found.map(|(line, what)| (format!("line {line}"), format!("{path}: {what}"))),
            );
        }
    }
    check_all_but(
        "a submodule dependency that is not allowed",
        KNOWN_VIOLATIONS,
        violations,
    );
}

#[test]
fn every_submodule_has_a_rule_and_a_header() {
    let mut violations = Vec::new();
    for layered in LAYERED {
        let module = format!("src/{}", layered.module);
        let has_code = |name: &&String| {
            let files = files(&format!("{module}/{name}"));
            !files.iter().all(|path| is_test_file(path))
        };
        for name in subdirs(&module).iter().filter(has_code) {
            let mut rows = layered.submodules.iter();
            if !rows.any(|(submodule, _)| submodule == name) {
                violations.push(format!("{module}/{name}: no row of `LAYERED`"));
            }
            check_header(&format!("{module}/{name}/mod.rs"), &mut violations);
        }
    }
    check("a submodule without a rule or header", violations);
}

/// Returns the files of the same module that a file imports in unindented `use` lines outside its
/// tests. Importing the main type to add methods to it does not count.
fn imports(layered: &Layered, source: &Source) -> Vec<String> {
    let module = format!("src/{}", layered.module);
    let facade = format!("::{};", layered.facade.0);
    let extends = !layered.facade.1.is_empty() && layered.may_extend(source);
    let dir = source.path.rsplit_once('/').map_or("", |(dir, _)| dir);
    let lines = source.code.lines().enumerate();
    let code = lines.filter(|(number, _)| !source.is_test_line(*number));
    let paths = code.filter_map(|(_, line)| line.strip_prefix("use "));
    let paths = paths.filter(|path| !(extends && path.ends_with(&facade)));
    let files = paths.filter_map(|path| {
        let (from, rest) = match path.strip_prefix("super::") {
            Some(rest) => (dir, rest),
            None => (module.as_str(), path.strip_prefix("crate::")?),
        };
        let names: Vec<&str> = rest.split("::").take(2).collect();
        let near = format!("{from}/{}.rs", names[0]);
        let below = format!("{from}/{}.rs", names.join("/"));
        Some([near, below])
    });
    files.flatten().collect()
}

#[test]
fn layered_modules_have_no_import_cycles() {
    let mut violations = Vec::new();
    for layered in LAYERED {
        let module = format!("src/{}", layered.module);
        let sources = rust_files(&module);
        let edges: BTreeMap<&str, Vec<String>> = sources
            .iter()
            .map(|source| (source.path.as_str(), imports(layered, source)))
            .collect();
        for file in edges.keys() {
            let mut reached = BTreeSet::new();
            let mut left: Vec<&str> = vec![file];
            while let Some(next) = left.pop() {
                let from = edges.get(next).into_iter().flatten();
                left.extend(from.map(String::as_str).filter(|it| reached.insert(*it)));
            }
            if reached.contains(file) {
                violations.push(("in a cycle".to_owned(), (*file).to_owned()));
            }
        }
    }
    let what = "an import cycle";
    check_all_but(what, KNOWN_CYCLES, violations);
}

#[test]
fn directories_of_layered_modules_have_few_files() {
    let mut violations = Vec::new();
    for layered in LAYERED {
        let module = format!("src/{}", layered.module);
        let submodules = layered.submodules.iter();
        let folders = submodules.map(|(name, _)| format!("{module}/{name}"));
        for dir in folders.chain([module.clone()]) {
            let is_here = |path: &&String| path[dir.len() + 1..].find('/').is_none();
            let is_test = |path: &&String| {
                is_test_file(path)
                    || ["/mod.rs", "/lib.rs", "/compat.rs", ".toml"]
                        .iter()
                        .any(|end| path.ends_with(end))
            };
            let files = files(&dir);
            let count = files
                .iter()
                .filter(is_here)
                .filter(|it| !is_test(it))
                .count();
            if count > FILES_MAX {
                violations.push(format!("{dir}: {count} files, at most {FILES_MAX}"));
            }
        }
    }
    check("a directory with too many files", violations);
}
