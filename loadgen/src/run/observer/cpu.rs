//! Samples what distorts a run: a JVM's compiler, the hypervisor's steal, and CPUs that are full.

use std::collections::BTreeMap;
use std::fs;

use crate::base::affinity::cpus_of;

/// The names of HotSpot's compiler threads begin with one of these.
const COMPILER_THREADS: [&str; 3] = ["C1 Compiler", "C2 Compiler", "JVMCI"];
/// The position of `utime` after the name in a `stat` file. `stime` follows it.
const UTIME_FIELD: usize = 11;
/// The position of steal time in /proc/stat. The guest times after it are also part of user time.
const STEAL_FIELD: usize = 7;
/// The positions of idle time and of the wait for I/O, during which a CPU is idle too.
const IDLE_FIELDS: [usize; 2] = [3, 4];

/// The CPU time of some JVMs since their start, in clock ticks.
#[derive(Clone, Debug)]
pub struct JvmSample {
    total: u64,
    /// The time of each compiler thread by its id, because a JVM stops the idle ones.
    compilers: BTreeMap<u32, u64>,
}

/// The time of all CPUs since boot, in clock ticks.
#[derive(Clone, Copy, Debug)]
pub struct StealSample {
    total: u64,
    steal: u64,
}

/// The time since boot of the CPUs on which a broker may run, in clock ticks.
#[derive(Clone, Debug)]
pub struct IdleSample {
    pub cpus: Vec<usize>,
    total: u64,
    idle: u64,
}

/// The needed fields of the `stat` file of a process or thread.
struct Task {
    id: u32,
    is_compiler: bool,
    ticks: u64,
}

impl JvmSample {
    /// Samples the processes. Returns `None` if one is missing, or if none has compiler threads.
    pub fn of(pids: &[u32]) -> Option<Self> {
        let mut total = 0;
        let mut compilers = BTreeMap::new();
        for pid in pids {
            total += Task::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?.ticks;
            let threads = fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
            let threads = threads
                .flat_map(|it| fs::read_to_string(it.path().join("stat")))
                .filter_map(|it| Task::parse(&it))
                .filter(|it| it.is_compiler);
            compilers.extend(threads.map(|it| (it.id, it.ticks)));
        }
        (!compilers.is_empty()).then_some(Self { total, compilers })
    }

    /// Returns the compiler's share of the CPU time since `before`, if any time was used.
    pub fn compiler_share_since(&self, before: &Self) -> Option<f64> {
        let used = |(id, ticks): (&u32, &u64)| {
            ticks.saturating_sub(before.compilers.get(id).copied().unwrap_or(0))
        };
        let compiling = self.compilers.iter().map(used).sum();
        share(compiling, self.total.checked_sub(before.total)?)
    }
}

impl StealSample {
    pub fn now() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    /// Returns the share of all CPU time since `before` that the hypervisor withheld.
    pub fn share_since(self, before: Self) -> Option<f64> {
        let steal = self.steal.checked_sub(before.steal)?;
        share(steal, self.total.checked_sub(before.total)?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let fields = stat.lines().next()?.strip_prefix("cpu ")?;
        let ticks: Vec<u64> = fields.split_whitespace().flat_map(str::parse).collect();
        Some(Self {
            total: ticks.get(..=STEAL_FIELD)?.iter().sum(),
            steal: ticks[STEAL_FIELD],
        })
    }
}

impl IdleSample {
    pub fn of(pids: &[u32]) -> Option<Self> {
        let stat = fs::read_to_string("/proc/stat").ok()?;
        Self::parse(&stat, cpus_of(*pids.first()?)?)
    }

    /// Returns the share of these CPUs' time since `before` in which no program used them.
    pub fn share_since(&self, before: &Self) -> Option<f64> {
        let idle = self.idle.checked_sub(before.idle)?;
        share(idle, self.total.checked_sub(before.total)?)
    }

    fn parse(stat: &str, cpus: Vec<usize>) -> Option<Self> {
        let (mut total, mut idle) = (0, 0);
        for cpu in &cpus {
            let name = format!("cpu{cpu} ");
            let fields = stat.lines().find_map(|line| line.strip_prefix(&name))?;
            let ticks: Vec<u64> = fields.split_whitespace().flat_map(str::parse).collect();
            total += ticks.get(..=STEAL_FIELD)?.iter().sum::<u64>();
            idle += IDLE_FIELDS.iter().map(|it| ticks[*it]).sum::<u64>();
        }
        Some(Self { cpus, total, idle })
    }
}

impl Task {
    fn parse(stat: &str) -> Option<Self> {
        let (id, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(')')?;
        let mut times = rest.split_whitespace().skip(UTIME_FIELD);
        let user: u64 = times.next()?.parse().ok()?;
        let system: u64 = times.next()?.parse().ok()?;
        Some(Self {
            id: id.parse().ok()?,
            is_compiler: COMPILER_THREADS.iter().any(|it| name.starts_with(it)),
            ticks: user + system,
        })
    }
}

fn share(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_a_jvm_only_if_it_has_a_compiler_thread() {
        let sample = || JvmSample::of(&[std::process::id()]);
        let compiler = std::thread::Builder::new().name("C2 CompilerThread0".to_owned());

        let without = sample();
        let with = compiler.spawn(sample).unwrap().join().unwrap();

        assert!(without.is_none());
        assert_eq!(with.unwrap().compilers.len(), 1);
    }

    #[test]
    fn a_threads_time_is_its_user_and_system_time() {
        let task = Task::parse("71 (a (b) c) S 1 2 3 0 -1 64 900 0 0 0 250 7 11 13 20").unwrap();

        assert_eq!((task.id, task.ticks), (71, 257));
    }

    #[test]
    fn a_compiler_thread_that_exits_does_not_hide_the_time_of_the_others() {
        let before = JvmSample {
            total: 1_000,
            compilers: [(1, 100), (2, 500)].into(),
        };
        let after = JvmSample {
            total: 1_200,
            compilers: [(1, 130), (3, 20)].into(),
        };

        assert_eq!(after.compiler_share_since(&before), Some(0.25));
        assert_eq!(after.compiler_share_since(&after), None);
    }

    #[test]
    fn only_the_cpus_of_the_broker_count_for_its_idle_time() {
        let sample = |stat: &str| IdleSample::parse(stat, vec![1]).unwrap();
        let before = sample("cpu0 0 0 0 0 0 0 0 0\ncpu1 0 0 0 0 0 0 0 0");
        let after = sample("cpu0 0 0 0 100 0 0 0 0\ncpu1 50 0 30 3 2 0 10 5");

        assert_eq!(after.share_since(&before), Some(0.05));
        assert!(IdleSample::of(&[std::process::id()]).is_some());
    }

    #[test]
    fn steal_time_is_a_share_of_all_time_without_that_of_guests() {
        let before = StealSample::parse("cpu  10 0 10 10 0 0 0 5 0 0\ncpu0 1").unwrap();
        let after = StealSample::parse("cpu  60 0 30 30 0 0 0 15 40 0\ncpu0 1").unwrap();

        assert_eq!(after.share_since(before), Some(0.1));
        assert!(StealSample::now().is_some());
    }
}
