//! Probes this process's memory limit and available memory.
//!
//! Files are read under a given root, so that tests can supply a fake host.

use std::fs;
use std::path::{Path, PathBuf};

/// The host's memory size and the cgroup limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub total: u64,
    /// The lowest limit among this process's cgroups, including `memory.high`.
    pub cgroup_limit: Option<u64>,
}

/// Available and total bytes of memory. Reclaimable page cache counts as available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headroom {
    pub left: u64,
    pub total: u64,
}

impl Headroom {
    /// Returns true if less than 1/`share` of the total is available.
    pub fn is_below(self, share: u64) -> bool {
        self.left < self.total / share
    }

    fn share(self) -> f64 {
        self.left as f64 / self.total.max(1) as f64
    }
}

/// Returns the host's memory size and the cgroup limit.
pub fn memory() -> Memory {
    memory_below(Path::new("/"))
}

fn memory_below(root: &Path) -> Memory {
    let total = of_machine(root).map_or(0, |machine| machine.total);
    let groups = cgroups(root).into_iter();
    let limits = groups.filter_map(|group| CgroupFiles::of(&group).limit());
    // Version 1 writes "no limit" as a number beyond any memory.
    let cgroup_limit = limits.filter(|limit| *limit < total.max(1)).min();
    Memory {
        total,
        cgroup_limit,
    }
}

/// Returns the headroom of the host or of this process's cgroups, whichever is closest to its
/// limit, or `None` if unreadable. `root` is `/` except in tests.
pub fn headroom(root: &Path) -> Option<Headroom> {
    let groups = cgroups(root).into_iter();
    let groups = groups.filter_map(|group| CgroupFiles::of(&group).headroom());
    let all = groups.chain(of_machine(root));
    all.min_by(|one, other| one.share().total_cmp(&other.share()))
}

fn of_machine(root: &Path) -> Option<Headroom> {
    let info = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let kib = |name| number_after(&info, name);
    Some(Headroom {
        left: kib("MemAvailable:")? << 10,
        total: kib("MemTotal:")? << 10,
    })
}

/// A cgroup that has a hard memory limit, and counts socket buffers. Version 1 counts them only if
/// it has a limit for them too. They are then added to its usage, as in version 2.
#[derive(Debug)]
pub(crate) struct SocketCgroup(PathBuf);

/// The headroom of a `SocketCgroup` below its hard limit, and the memory of its socket buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SocketUsage {
    pub(crate) headroom: Headroom,
    pub(crate) socket_bytes: u64,
}

impl SocketCgroup {
    /// Returns those among this process's cgroups. `root` is `/` except in tests.
    pub(crate) fn all(root: &Path) -> Vec<Self> {
        let machine = of_machine(root).map_or(0, |machine| machine.total);
        let has_limit = |group: &PathBuf| {
            let names = ["memory.max", "memory.kmem.tcp.limit_in_bytes"];
            let texts = names.map(|name| fs::read_to_string(group.join(name)).unwrap_or_default());
            (texts.iter()).any(|text| text.trim().parse::<u64>().is_ok_and(|it| it < machine))
        };
        cgroups(root)
            .into_iter()
            .filter(has_limit)
            .map(Self)
            .collect()
    }

    pub(crate) fn usage(&self) -> Option<SocketUsage> {
        let mut files = CgroupFiles::of(&self.0);
        // `memory.high` kills no process.
        files.limits.truncate(1);
        Some(SocketUsage {
            headroom: files.headroom()?,
            socket_bytes: number_after(&files.stat, "sock").unwrap_or(files.tcp_bytes),
        })
    }
}

/// The contents of a cgroup's memory files, empty if missing.
#[derive(Debug, Default)]
struct CgroupFiles {
    /// `memory.max` and `memory.high`, or in version 1 `memory.limit_in_bytes`: bytes or `max`.
    limits: Vec<String>,
    /// `memory.current`, or `memory.usage_in_bytes`.
    used: String,
    /// The contents of `memory.stat`.
    stat: String,
    /// In version 1 the memory of socket buffers, which `used` leaves out.
    tcp_bytes: u64,
}

impl CgroupFiles {
    fn of(group: &Path) -> Self {
        let read = |name: &str| fs::read_to_string(group.join(name)).unwrap_or_default();
        let either = |two: &str, one: &str| match read(two) {
            text if text.is_empty() => read(one),
            text => text,
        };
        let tcp = read("memory.kmem.tcp.usage_in_bytes");
        Self {
            limits: vec![
                either("memory.max", "memory.limit_in_bytes"),
                read("memory.high"),
            ],
            used: either("memory.current", "memory.usage_in_bytes"),
            stat: read("memory.stat"),
            tcp_bytes: tcp.trim().parse().unwrap_or(0),
        }
    }

    /// Returns the cgroup's lowest limit, if any. Above `memory.high` the kernel throttles it.
    fn limit(&self) -> Option<u64> {
        let limits = self.limits.iter();
        let limits = limits.filter_map(|text| text.trim().parse().ok());
        limits.filter(|limit| *limit > 0).min()
    }

    fn headroom(&self) -> Option<Headroom> {
        let total = self.limit()?;
        let used: u64 = self.used.trim().parse().ok()?;
        // In cgroup v1, `used` includes child groups, but among the stats only `total_*` do.
        let of_files = ["inactive_file", "active_file"].map(|name| {
            let with_those_below = number_after(&self.stat, &format!("total_{name}"));
            with_those_below.or_else(|| number_after(&self.stat, name))
        });
        let held = used.saturating_sub(of_files.into_iter().flatten().sum());
        Some(Headroom {
            left: total.saturating_sub(held + self.tcp_bytes),
            total,
        })
    }
}

/// Returns the first number on the line that starts with `name`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let (first, rest) = line.split_once(char::is_whitespace)?;
        let number = rest.split_whitespace().next()?;
        (first == name).then(|| number.parse().ok())?
    })
}

/// Returns the directories of this process's v1 and v2 cgroups, innermost first.
pub(super) fn cgroups(root: &Path) -> Vec<PathBuf> {
    let membership = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mut all = Vec::new();
    for line in membership.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else {
            continue;
        };
        let top = root.join("sys/fs/cgroup").join(controllers);
        let mut group = top.join(path.trim_start_matches('/'));
        while group.starts_with(&top) {
            all.push(group.clone());
            if !group.pop() {
                break;
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fake root directory of a host with 1000 KiB of memory.
    fn machine_with(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a scratch directory");
        let info = "MemTotal:  1000 kB\nMemFree:  1 kB\nMemAvailable:  500 kB\n";
        for (name, text) in files.iter().chain(&[("proc/meminfo", info)]) {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("below the root")).expect("a folder");
            fs::write(path, text).expect("a file");
        }
        root
    }

    #[test]
    fn headroom_is_that_of_the_cgroup_closest_to_its_limit() {
        let alone = machine_with(&[("proc/self/cgroup", "0::/outer/inner\n")]);
        let stat = "anon 60000\ninactive_file 20000\nactive_file 5000\n";
        let within = machine_with(&[
            ("proc/self/cgroup", "0::/outer/inner\n"),
            ("sys/fs/cgroup/outer/memory.max", "100000\n"),
            ("sys/fs/cgroup/outer/memory.high", "max\n"),
            ("sys/fs/cgroup/outer/memory.current", "90000\n"),
            ("sys/fs/cgroup/outer/memory.stat", stat),
            ("sys/fs/cgroup/outer/inner/memory.max", "max\n"),
        ]);

        let (left, total) = (500 << 10, 1000 << 10);
        assert_eq!(headroom(alone.path()), Some(Headroom { left, total }));
        assert_eq!(memory_below(alone.path()).cgroup_limit, None);
        let (left, total) = (35_000, 100_000);
        assert_eq!(headroom(within.path()), Some(Headroom { left, total }));
        assert_eq!(memory_below(within.path()).cgroup_limit, Some(100_000));
    }

    #[test]
    fn in_version_2_the_lowest_limit_of_all_levels_counts_whether_max_or_high() {
        let check = |path: &str, [top, pod, container]: [(&str, &str); 3], limit: Option<u64>| {
            let membership = format!("0::{path}\n");
            let files = [
                ("proc/self/cgroup", membership.as_str()),
                ("sys/fs/cgroup/memory.max", top.0),
                ("sys/fs/cgroup/memory.high", top.1),
                ("sys/fs/cgroup/memory.current", "50000\n"),
                ("sys/fs/cgroup/pod/memory.max", pod.0),
                ("sys/fs/cgroup/pod/memory.high", pod.1),
                ("sys/fs/cgroup/pod/memory.current", "50000\n"),
                ("sys/fs/cgroup/pod/box/memory.max", container.0),
                ("sys/fs/cgroup/pod/box/memory.high", container.1),
                ("sys/fs/cgroup/pod/box/memory.current", "50000\n"),
            ];
            let machine = machine_with(&files);
            assert_eq!(
                memory_below(machine.path()).cgroup_limit,
                limit,
                "{files:?}"
            );
            let left = headroom(machine.path()).map(|it| it.left);
            assert_eq!(left, Some(limit.map_or(500 << 10, |it| it - 50_000)));
        };
        let none = ("max\n", "max\n");
        let (max, high) = (("70000\n", "max\n"), ("80000\n", "60000\n"));

        check("/pod/box", [none, none, none], None);
        check("/pod/box", [none, high, max], Some(60_000));
        check("/pod/box", [none, max, high], Some(60_000));
        check("/pod/box", [none, max, none], Some(70_000));
        // In a cgroup namespace, the container's own cgroup is the root.
        check("/", [max, high, high], Some(70_000));
    }

    #[test]
    fn a_cgroup_of_version_1_counts_those_below_it_and_their_files() {
        let machine = machine_with(&[
            (
                "proc/self/cgroup",
                "9:memory:/pod/box\n4:cpu,cpuacct:/pod\n",
            ),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            ("sys/fs/cgroup/memory/pod/memory.limit_in_bytes", "100000\n"),
            ("sys/fs/cgroup/memory/pod/memory.usage_in_bytes", "90000\n"),
            (
                "sys/fs/cgroup/memory/pod/memory.stat",
                "inactive_file 0\nactive_file 0\nhierarchical_memory_limit 100000\n\
                     total_inactive_file 20000\ntotal_active_file 5000\n",
            ),
        ]);

        let (left, total) = (35_000, 100_000);
        assert_eq!(headroom(machine.path()), Some(Headroom { left, total }));
        assert_eq!(memory_below(machine.path()).cgroup_limit, Some(100_000));
    }

    #[test]
    fn socket_buffers_are_watched_in_the_cgroups_that_count_them_and_have_a_hard_limit() {
        let files = [
            ("proc/self/cgroup", "9:memory:/a\n0::/a\n"),
            ("sys/fs/cgroup/memory.max", "max\n"),
            ("sys/fs/cgroup/a/memory.max", "1000\n"),
            ("sys/fs/cgroup/a/memory.high", "950\n"),
            ("sys/fs/cgroup/a/memory.current", "900\n"),
            ("sys/fs/cgroup/a/memory.stat", "anon 600\nsock 300\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "2000\n"),
            ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "1000\n"),
            ("sys/fs/cgroup/memory/a/memory.usage_in_bytes", "600\n"),
            (
                "sys/fs/cgroup/memory/a/memory.kmem.tcp.limit_in_bytes",
                "1000\n",
            ),
            (
                "sys/fs/cgroup/memory/a/memory.kmem.tcp.usage_in_bytes",
                "300\n",
            ),
        ];
        let machine = machine_with(&files);

        let cgroups = SocketCgroup::all(machine.path());

        let (left, total) = (100, 1000);
        let expected = SocketUsage {
            headroom: Headroom { left, total },
            socket_bytes: 300,
        };
        let found: Vec<_> = cgroups.iter().map(SocketCgroup::usage).collect();
        assert_eq!(found, [Some(expected); 2]);
    }

    #[test]
    fn the_lower_of_the_two_limits_of_a_cgroup_counts() {
        let check = |max: &str, high: &str, expected| {
            let files = CgroupFiles {
                limits: vec![max.to_owned(), high.to_owned()],
                used: "400\n".to_owned(),
                stat: "inactive_file 100\n".to_owned(),
                tcp_bytes: 0,
            };
            assert_eq!(files.limit(), expected, "{max} {high}");
            let left = expected.map(|total| (total - 300, total));
            let found = files
                .headroom()
                .map(|headroom| (headroom.left, headroom.total));
            assert_eq!(found, left);
        };

        check("1000\n", "800\n", Some(800));
        check("1000\n", "max\n", Some(1_000));
        check("max\n", "800\n", Some(800));
        check("max\n", "max\n", None);
        check("", "", None);
    }

    #[test]
    fn the_real_host_reports_its_memory() {
        let left = headroom(Path::new("/")).expect("files of the kernel");

        assert!(left.left > 0 && left.left <= left.total, "{left:?}");
        assert!(memory().total > 1 << 20);
    }
}
