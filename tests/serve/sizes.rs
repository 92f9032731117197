//! Tests that a data directory keeps its segment size and opens with or without `--dev`.

use std::fs;
use std::path::Path;

use crate::support::{Broker, Client, Scratch, batch_of};

const MIB: u64 = 1 << 20;

/// Returns the sizes of the only shard's segment files.
fn segments(data_dir: &Path) -> Vec<u64> {
    let files = fs::read_dir(data_dir.join("shard-0")).expect("a shard");
    let sizes = files.map(|file| file.expect("a file").metadata().expect("a size").len());
    // The superblock is 8 KiB.
    sizes.filter(|size| *size > 8_192).collect()
}

fn fill(client: &mut Client, batches: usize) {
    let value = vec![7; 900_000];
    for _ in 0..batches {
        assert_eq!(client.produce("t", 0, Some(batch_of(&[&value]))).0, 0);
    }
}

/// Runs a broker on one directory with the first, second and first set of flags, and checks that
/// segments keep their `size`.
fn check(name: &str, flags: [&[&str]; 2], size: u64) {
    let scratch = Scratch::new(name);
    let data_dir = scratch.path("data");
    let mut end = 0;
    for flags in [flags[0], flags[1], flags[0]] {
        let flags = [&["--cores", "1", "--allow-buffered"], flags].concat();
        let broker = Broker::start(&data_dir, &flags);
        let mut client = broker.connect();
        if end == 0 {
            assert!(client.create_topic("t", 1));
        }
        assert_eq!(client.list_offset("t", 0, -1), (0, end), "{flags:?}");
        fill(&mut client, 20);
        end += 20;
        assert_eq!(broker.stop().0, Some(0));
        assert!(!logged_recovery(&data_dir));
        let sizes = segments(&data_dir);
        assert!(
            sizes.iter().all(|found| *found == size),
            "{flags:?}: {sizes:?}"
        );
    }
}

fn logged_recovery(data_dir: &Path) -> bool {
    let log = fs::read_to_string(data_dir.with_extension("log")).expect("a log");
    log.contains("recover")
}

#[test]
fn a_developers_directory_has_small_files_and_opens_anywhere() {
    check("sizes-dev", [&["--dev"], &[]], 16 * MIB);
}

#[test]
fn a_directory_of_usual_size_keeps_it_on_a_developers_machine() {
    check("sizes-usual", [&[], &["--dev"]], 128 * MIB);
}
