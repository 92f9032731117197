//! The data directory of a container whose configuration names none.
//!
//! The image's own directory is an anonymous volume, which goes with the container. A Compose file
//! for another image mounts its volume where that image stores its data, so the data must go there.

use std::path::Path;

use crate::data_dir::has_manifest;

/// The default directories of the images of Confluent, Bitnami, Apache (two) and Debezium. The last
/// is also on the volume of `wurstmeister/kafka`.
const DIRECTORIES: [&str; 5] = [
    "/var/lib/kafka/data",
    "/bitnami/kafka/data",
    "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs",
    "/kafka/data",
];

/// Mount points that are no volume for a broker's data.
const SYSTEM_MOUNTS: [&str; 5] = ["/", "/opt", "/tmp", "/var", "/var/lib"];

/// Returns the directories of other images that are on a writable volume. `mounts` is the text of
/// `/proc/self/mountinfo`, and `bitnami` the value of `KAFKA_CFG_LOG_DIRS`.
pub(super) fn mounted<'a>(mounts: &str, bitnami: Option<&'a str>) -> Vec<&'a str> {
    let points = Vec::from_iter(mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(4);
        let (point, options) = (fields.next()?, fields.next()?);
        (options.starts_with("rw") && !SYSTEM_MOUNTS.contains(&point)).then_some(point)
    }));
    let is_mounted = |path: &str| points.iter().any(|it| Path::new(path).starts_with(it));
    let all = bitnami.into_iter().chain(DIRECTORIES);
    all.filter(|list| list.split(',').map(str::trim).all(is_mounted))
        .collect()
}

/// Chooses between the image's directory `own` and those that are `mounted`. Data is never left
/// behind, so the note says how to move what an earlier release has stored in `own`.
pub(super) fn choose<'a>(own: &'a str, mounted: &[&'a str]) -> (&'a str, Option<String>) {
    let has_data = |list: &&&str| list.split(',').any(|it| has_manifest(Path::new(it.trim())));
    match mounted.iter().find(has_data).or(mounted.first()) {
        None => (own, None),
        Some(volume) if has_manifest(Path::new(own)) => {
            let note = format!(
                "the data is in {own}, and not on the volume of {volume}; to keep it when the \
                 container is removed, stop the broker and move it there"
            );
            (own, Some(note))
        }
        Some(volume) => (volume, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writable_volume_at_or_above_another_images_directory_counts() {
        for (point, bitnami, expected) in [
            ("/var/lib/kafka/data rw", None, Some("/var/lib/kafka/data")),
            (
                "/var/lib/kafka rw,noatime",
                None,
                Some("/var/lib/kafka/data"),
            ),
            ("/bitnami rw", None, Some("/bitnami/kafka/data")),
            ("/mnt rw", Some("/mnt/a,/mnt/b"), Some("/mnt/a,/mnt/b")),
            ("/mnt rw", Some("/elsewhere"), None),
            ("/kafka ro", None, None),
            ("/var/lib/kafka/config rw", None, None),
            ("/tmp rw", None, None),
        ] {
            let mounts =
                ["/ rw", "/data rw", point].map(|it| format!("2 1 8:1 / {it} - ext4 a rw"));

            let found = mounted(&mounts.join("\n"), bitnami);

            assert_eq!(found, Vec::from_iter(expected), "{point}");
        }
    }

    #[test]
    fn a_volume_is_used_unless_the_images_directory_has_data() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path();
        std::fs::write(path.join("manifest.toml"), "").expect("a file");
        let used = path.to_str().expect("text");

        assert_eq!(choose("/no/own", &[]), ("/no/own", None));
        assert_eq!(choose("/no/own", &["/no/a", "/no/b"]), ("/no/a", None));
        assert_eq!(choose("/no/own", &["/no/a", used]), (used, None));
        let (chosen, note) = choose(used, &["/no/a"]);
        assert!(chosen == used && note.is_some_and(|it| it.contains("move it there")));
    }
}
