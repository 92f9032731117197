//! Checks kernel features, limits and settings against a broker's requirements.

use std::path::Path;

use thalweg_base::ByteCount;
use thalweg_base::limits::{LOCKED_MEMORY_BYTES_MIN, OPEN_FILES_MIN};
use thalweg_runtime::probe::{self, HostFinding, Limit, Memory, Processors, Refused};

use super::finding::Finding;
use crate::machine::driver::FALLBACK_WARNING;
use crate::machine::memory::{MEMORY_BYTES_MIN, MemoryBudget, check_minimum};
use crate::machine::requirements::OPEN_FILES_RECOMMENDED;

const AREA: &str = "machine";
/// The oldest kernel with all io_uring features that the broker uses.
const KERNEL_MIN: (u32, u32) = (5, 15);
/// The minimum locked-memory limit that a fix suggests.
const LOCKED_RECOMMENDED: ByteCount = ByteCount::mib(8);
/// Clocks that are read without a system call.
const FAST_CLOCKS: [&str; 5] = [
    "tsc",
    "kvm-clock",
    "hyperv_clocksource_tsc_page",
    "arch_sys_counter",
    "riscv_clocksource",
];

/// Runs all machine checks.
pub fn check_all(cores: Option<u16>) -> Vec<Finding> {
    let host = probe::host(Path::new("/"));
    let limits = probe::limits();
    let processors = probe::processors();
    let threads = cores.map_or(processors.cores().len(), usize::from);
    vec![
        kernel(&host),
        ring(probe::ring()),
        locked_memory(limits.locked_memory, threads),
        open_files(limits.open_files),
        cores_of(&processors, threads),
        memory(probe::memory()),
        governor(&host),
        clock_source(&host),
        huge_pages(&host),
        swap(&host),
    ]
}

fn kernel(host: &HostFinding) -> Finding {
    let finding = |why: &str| Finding::ok(AREA, "kernel", format!("Linux {}{why}", host.release));
    if host.version().is_none_or(|version| version >= KERNEL_MIN) {
        return finding("");
    }
    let (major, minor) = KERNEL_MIN;
    let fix = "sudo apt-get install linux-image-generic-hwe-20.04 && sudo reboot # Ubuntu 20.04";
    finding(&format!("; io_uring needs {major}.{minor} or newer")).advice([fix])
}

fn ring(result: Result<(), Refused>) -> Finding {
    let Err(refused) = result else {
        return Finding::ok(AREA, "io_uring", "allowed");
    };
    let (error, why) = (refused.error(), refused.why());
    let found = format!("refused ({error}): {why}; {FALLBACK_WARNING}");
    Finding::ok(AREA, "io_uring", found).advice(refused.fixes())
}

/// Checks the hard locked-memory limit; `serve` raises the soft limit itself.
fn locked_memory(limit: Limit, threads: usize) -> Finding {
    let wanted = ByteCount(LOCKED_MEMORY_BYTES_MIN.0 * threads as u64);
    let suggested = wanted.max(LOCKED_RECOMMENDED).0;
    let fixes = [
        format!("sudo prlimit --pid $$ --memlock={suggested}:{suggested}"),
        format!("systemctl edit thalweg    # [Service] LimitMEMLOCK={suggested}"),
        format!("docker run --ulimit memlock={suggested} ..."),
    ];
    let finding = |found: String| Finding::ok(AREA, "locked memory", found);
    match limit.hard {
        None => finding("unlimited".to_owned()),
        Some(bytes) if bytes < LOCKED_MEMORY_BYTES_MIN.0 => finding(format!(
            "{} are allowed and io_uring needs at least {LOCKED_MEMORY_BYTES_MIN} (ulimit -l); \
             {FALLBACK_WARNING}",
            ByteCount(bytes)
        ))
        .advice(fixes),
        Some(bytes) if bytes < wanted.0 => finding(format!(
            "{} are allowed; {threads} cores use {wanted}, and register less memory without it",
            ByteCount(bytes)
        ))
        .advice(fixes),
        Some(bytes) => finding(format!("{} are allowed", ByteCount(bytes))),
    }
}

fn open_files(limit: Limit) -> Finding {
    let fixes = [
        "sudo prlimit --pid $$ --nofile=65536:65536",
        "systemctl edit thalweg    # [Service] LimitNOFILE=65536",
        "docker run --ulimit nofile=65536 ...",
    ];
    let finding = |found: String| Finding::ok(AREA, "open files", found);
    match limit.hard {
        None => finding("unlimited".to_owned()),
        Some(count) if count < OPEN_FILES_MIN => finding(format!(
            "{count} are allowed and at least {OPEN_FILES_MIN} are needed (ulimit -n)"
        ))
        .problem(fixes),
        Some(count) if count < OPEN_FILES_RECOMMENDED => finding(format!(
            "{count} are allowed, one per connection: few clients can connect (ulimit -n)"
        ))
        .advice(fixes),
        Some(count) => finding(format!("{count} are allowed")),
    }
}

/// Each shard wakes up and flushes for its part of a request, so fewer share more of that work.
const LIGHT_LOAD: &str =
    "; for a light load, a new directory with --cores 1 needs a quarter less CPU than with 2";

fn cores_of(processors: &Processors, threads: usize) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "cores", found);
    let allowed = processors.allowed.len();
    if threads > allowed {
        return finding(format!(
            "{threads} requested, {allowed} available: threads share them and wait for each other"
        ))
        .advice([format!("thalweg serve --cores {allowed}")]);
    }
    match processors.quota {
        Some(quota) if quota < threads as f64 => finding(format!(
            "{threads} threads, and the cgroup quota is {quota} CPUs: they will be throttled for \
             the rest of each period, which delays acknowledgements"
        ))
        .advice(quota_fixes(quota)),
        quota => finding(format!(
            "{threads} of {allowed}{}{}",
            quota.map_or_else(String::new, |quota| format!(", quota {quota}")),
            if threads > 1 { LIGHT_LOAD } else { "" }
        )),
    }
}

fn quota_fixes(quota: f64) -> Vec<String> {
    let whole = quota.floor();
    let mut fixes = Vec::new();
    if whole >= 1.0 {
        fixes.push(format!("thalweg serve --cores {whole}"));
    }
    let up = quota.ceil();
    fixes.push(format!("docker update --cpus {up} CONTAINER"));
    fixes.push(format!(
        "sudo systemctl set-property thalweg CPUQuota={}%",
        up * 100.0
    ));
    fixes
}

fn memory(memory: Memory) -> Finding {
    let total = memory.cgroup_limit.unwrap_or(memory.total);
    let limited = match memory.cgroup_limit {
        Some(_) => " (the cgroup's limit)",
        None => "",
    };
    let cache = MemoryBudget::new(ByteCount(total), 1, &Default::default()).cache;
    let found = format!("{}{limited}; cache at most {cache}", ByteCount(total));
    let finding = Finding::ok(AREA, "memory", found);
    if check_minimum(ByteCount(total)).is_ok() {
        return finding;
    }
    let remedy = format!("raise the memory limit to at least {MEMORY_BYTES_MIN}");
    finding.problem([remedy])
}

fn governor(host: &HostFinding) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "cpu governor", found);
    match host.governors.as_slice() {
        [] => finding("not set from here (a virtual machine, or hidden)".to_owned()),
        [one] if one == "performance" => finding(one.clone()),
        others => finding(format!(
            "{}: a core that slept is slow for its first requests",
            others.join(", ")
        ))
        .advice([
            "echo performance | sudo tee /sys/devices/system/cpu/cpu*/cpufreq/scaling_governor",
        ]),
    }
}

fn clock_source(host: &HostFinding) -> Finding {
    let Some(clock) = &host.clock_source else {
        return Finding::ok(AREA, "clock source", "not shown");
    };
    let finding = |found: String| Finding::ok(AREA, "clock source", found);
    if FAST_CLOCKS.contains(&clock.as_str()) {
        return finding(clock.clone());
    }
    let better = FAST_CLOCKS
        .iter()
        .find(|fast| host.clock_sources.iter().any(|there| there == *fast));
    let slow = finding(format!(
        "{clock}: each clock read is a system call or worse"
    ));
    let sysfs = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
    match better {
        Some(fast) => slow.advice([format!("echo {fast} | sudo tee {sysfs}")]),
        None => slow.advice([
            "sudo dmesg | grep -i -e tsc -e clocksource    # why the fast one was disabled",
        ]),
    }
}

fn huge_pages(host: &HostFinding) -> Finding {
    let problem = match host.huge_pages.as_deref() {
        Some("always") => {
            "always: memory grows in steps of 2 MiB, and the kernel stalls threads to compact \
             memory"
        }
        Some("never") => {
            "never: the disk reads records from scattered pages, which may take 50 % longer"
        }
        other => return Finding::ok(AREA, "huge pages", other.unwrap_or("not shown")),
    };
    Finding::ok(AREA, "huge pages", problem)
        .advice(["echo madvise | sudo tee /sys/kernel/mm/transparent_hugepage/enabled"])
}

fn swap(host: &HostFinding) -> Finding {
    if host.swaps.is_empty() {
        return Finding::ok(AREA, "swap", "none");
    }
    let swaps = host.swaps.join(", ");
    let found = format!("{swaps}: a cached record may have to be read back");
    Finding::ok(AREA, "swap", found).advice(["sudo swapoff -a", "sudo sysctl -w vm.swappiness=1"])
}

#[cfg(test)]
mod tests;
