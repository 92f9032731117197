//! Rooms that are divided: which sub-room may use which, and what only the room's own files know.
//!
//! A sub-room is a folder in a room. What it uses of another is written with its whole path,
//! `crate::ROOM::SUB_ROOM::NAME`, so that the arrow can be seen here.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{Source, files, folders, rust_files, says};
use super::{check, check_door};

/// A room with sub-rooms.
struct Divided {
    room: &'static str,
    /// The type that is the room's face, and the sub-rooms that may name it: they extend it.
    face: (&'static str, &'static str),
    /// Files directly in the room that every sub-room may use: its plain words.
    words: &'static str,
    /// The sub-rooms, lowest first, and those that each may use. A new arrow is a design decision.
    sub_rooms: &'static [(&'static str, &'static str)],
}

const DIVIDED: &[Divided] = &[
    Divided {
        room: "journal",
        face: ("Journal", ""),
        words: "damage entry error requests tickets",
        sub_rooms: &[
            ("format", ""),
            ("index", "format"),
            ("files", "format index"),
            ("write", "format index files"),
            ("read", "format index"),
            ("recovery", "format index read"),
            ("cleaning", "format index files write read"),
        ],
    },
    Divided {
        room: "shard",
        face: ("Shard", "api changes workarounds"),
        words: "timers",
        sub_rooms: &[
            ("config", ""),
            ("connection", "config"),
            ("peers", "config connection message turn"),
            ("workarounds", "config connection message machine"),
            ("clients", "config connection workarounds message turn"),
            ("partitions", "message turn"),
            ("metadata", "config message turn"),
            ("coordinator", "partitions message turn"),
            ("lending", "config coordinator partitions message turn"),
            ("changes", "config message clients metadata machine"),
            (
                "api",
                "config connection workarounds message turn clients partitions metadata \
                 coordinator machine",
            ),
        ],
    },
];

/// Files that lie side by side in a divided room or one of its sub-rooms.
const FILES_MAX: usize = 16;

/// Arrows that are known and no row draws. The list may only shrink: one that is mended must leave
/// it.
const NOT_YET: &[&str] = &[];

/// Files that are known to be in a circle of imports; this list may only shrink, too.
const IN_A_CIRCLE: &[&str] = &[];

impl Divided {
    /// The sub-room of a file, and its row; None for a file directly in the room, and for tests.
    fn row(&self, source: &Source) -> Option<(&str, &str)> {
        let path = source.path.strip_prefix("src/")?;
        let (sub_room, _) = path
            .strip_prefix(self.room)?
            .strip_prefix('/')?
            .split_once('/')?;
        let mut rows = self.sub_rooms.iter();
        rows.find(|(name, _)| *name == sub_room).copied()
    }

    /// Whether the room's face may be extended in this file.
    fn may_extend(&self, source: &Source) -> bool {
        let (_, extended_by) = self.face;
        let extends = |(own, _)| extended_by.split(' ').any(|name| name == own);
        self.row(source).is_none_or(extends)
    }

    /// What a file of a sub-room uses and may not, each with its line.
    fn offences(&self, source: &Source) -> Vec<(usize, String)> {
        let Some((own, allowed)) = self.row(source) else {
            return Vec::new();
        };
        let (face, _) = self.face;
        let mut offences = Vec::new();
        let may_use = |name: &str| {
            let mut known = allowed.split(' ').chain(self.words.split(' '));
            name == own || known.any(|it| it == name)
        };
        let lines: Vec<&str> = source.code.lines().collect();
        for (line, used) in source.names_after(&format!("crate::{}::", self.room)) {
            // The face is judged below.
            if !may_use(&used) && !says(lines[line - 1], face) {
                offences.push((line, format!("{own} may not use {used}")));
            }
        }
        for (number, line) in lines.into_iter().enumerate() {
            if says(line, face) && !self.may_extend(source) {
                offences.push((number + 1, format!("{own} must not know {face}")));
            }
            if says(line, "super::super") && !source.is_test_line(number) {
                offences.push((number + 1, "super::super hides an arrow".to_owned()));
            }
        }
        offences
    }
}

/// Fails for each offence that is not known, and for each known one that is mended. An offence has
/// its place, and what it is known by.
fn check_all_but(what: &str, known: &[&str], found: Vec<(String, String)>) {
    let is_mended = |name: &&&str| found.iter().all(|(_, other)| other != **name);
    let mended = known.iter().filter(is_mended);
    let mended = mended.map(|name| format!("{name}: mended, take it off its list"));
    let is_new = |(_, name): &&(String, String)| !known.contains(&name.as_str());
    let new = found.iter().filter(is_new);
    let new = new.map(|(place, name)| format!("{place}: {name}"));
    check(what, new.chain(mended).collect());
}

#[test]
fn sub_rooms_use_only_what_their_rows_allow() {
    let mut offences = Vec::new();
    for divided in DIVIDED {
        for source in rust_files(&format!("src/{}", divided.room)) {
            let path = &source.path;
            let own = divided.offences(&source).into_iter();
            offences.extend(
                own.map(|(line, what)| (format!("line {line}"), format!("{path}: {what}"))),
            );
        }
    }
    check_all_but(
        "an arrow between sub-rooms that no row draws",
        NOT_YET,
        offences,
    );
}

#[test]
fn every_sub_room_has_a_row_and_a_door() {
    let mut offences = Vec::new();
    for divided in DIVIDED {
        let room = format!("src/{}", divided.room);
        for name in folders(&room).iter().filter(|name| *name != "tests") {
            let mut rows = divided.sub_rooms.iter();
            if !rows.any(|(sub_room, _)| sub_room == name) {
                offences.push(format!("{room}/{name}: no row of `DIVIDED`"));
            }
            check_door(&format!("{room}/{name}"), &mut offences);
        }
    }
    check("a sub-room that nobody can find the way in", offences);
}

/// The files of the same room that a file imports from, its tests aside. Each import begins a line.
/// Where sub-rooms may extend the face, a file that does is a part of it, and does not import it.
fn imports(divided: &Divided, source: &Source) -> Vec<String> {
    let room = format!("src/{}", divided.room);
    let face = format!("::{};", divided.face.0);
    let extends = !divided.face.1.is_empty() && divided.may_extend(source);
    let folder = source
        .path
        .rsplit_once('/')
        .map_or("", |(folder, _)| folder);
    let lines = source.code.lines().enumerate();
    let own = lines.filter(|(number, _)| !source.is_test_line(*number));
    let paths = own.filter_map(|(_, line)| line.strip_prefix("use "));
    let paths = paths.filter(|path| !(extends && path.ends_with(&face)));
    let files = paths.filter_map(|path| {
        let (from, rest) = match path.strip_prefix("super::") {
            Some(rest) => (folder, rest),
            None => (
                room.as_str(),
                path.strip_prefix("crate::")?.split_once("::")?.1,
            ),
        };
        let room_named = path.starts_with("super::")
            || path.starts_with(&format!("crate::{}::", room.trim_start_matches("src/")));
        let names: Vec<&str> = rest.split("::").take(2).collect();
        let near = format!("{from}/{}.rs", names[0]);
        let below = format!("{from}/{}.rs", names.join("/"));
        room_named.then_some([near, below])
    });
    files.flatten().collect()
}

#[test]
fn no_file_of_a_divided_room_is_in_a_circle_of_imports() {
    let mut offences = Vec::new();
    for divided in DIVIDED {
        let room = format!("src/{}", divided.room);
        let sources = rust_files(&room);
        let arrows: BTreeMap<&str, Vec<String>> = sources
            .iter()
            .map(|source| (source.path.as_str(), imports(divided, source)))
            .collect();
        for file in arrows.keys() {
            let mut reached = BTreeSet::new();
            let mut left: Vec<&str> = vec![file];
            while let Some(next) = left.pop() {
                let from = arrows.get(next).into_iter().flatten();
                left.extend(from.map(String::as_str).filter(|it| reached.insert(*it)));
            }
            if reached.contains(file) {
                offences.push(("in a circle".to_owned(), (*file).to_owned()));
            }
        }
    }
    let what = "a file that imports, in the end, from itself";
    check_all_but(what, IN_A_CIRCLE, offences);
}

#[test]
fn few_files_lie_side_by_side_in_a_divided_room() {
    let mut offences = Vec::new();
    for divided in DIVIDED {
        let room = format!("src/{}", divided.room);
        let sub_rooms = divided.sub_rooms.iter();
        let folders = sub_rooms.map(|(name, _)| format!("{room}/{name}"));
        for folder in folders.chain([room.clone()]) {
            let is_here = |path: &&String| path[folder.len() + 1..].find('/').is_none();
            let is_test = |path: &&String| path.ends_with("_tests.rs") || path.ends_with("/mod.rs");
            let files = files(&folder);
            let count = files
                .iter()
                .filter(is_here)
                .filter(|it| !is_test(it))
                .count();
            if count > FILES_MAX {
                offences.push(format!("{folder}: {count} files, at most {FILES_MAX}"));
            }
        }
    }
    check("a folder that is too full to look through", offences);
}
