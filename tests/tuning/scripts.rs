//! Tests that the tuning scripts apply and undo their changes. They run on fake kernel files in
//! private namespaces, so this machine is not changed.

use std::process::{Command, Stdio};

use super::tuning;
use crate::support::{Scratch, skip, system};

/// Runs the shell `lines` as root in private mount and network namespaces, and returns their
/// stdout. Returns `None` and reports a skip without root.
///
/// `$scratch` is an empty directory, `$tuning` holds the scripts, and `over DIR` mounts an empty
/// tmpfs on DIR. `/run`, where the scripts save previous values, starts empty.
fn run_isolated(name: &str, lines: &str) -> Option<String> {
    if !skip::is_root(&format!("the tuning of {name}"), "make namespaces") {
        return None;
    }
    let scratch = Scratch::new(&format!("tuning-{name}"));
    let mut command = Command::new("unshare");
    let head = "scratch=$1 tuning=$2; over() { mount -t tmpfs none \"$1\"; }; over /run";
    command.args(["--mount", "--net", "sh", "-euc"]);
    command.arg(format!("{head}\n{lines}")).arg("sh");
    command.arg(scratch.path("")).arg(tuning("."));
    command.stdin(Stdio::null());
    system::die_with_parent(&mut command);
    let output = command.output().expect("there is an unshare");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {output:?}\n{errors}");
    Some(String::from_utf8(output.stdout).expect("text"))
}

#[test]
fn the_governor_and_deep_sleep_are_set_and_restored() {
    let Some(printed) = run_isolated(
        "cpu",
        r#"
        cpu=/sys/devices/system/cpu
        over $cpu
        cd $cpu
        mkdir -p cpu0/cpufreq cpu1/cpufreq cpu0/cpuidle/state0 cpu0/cpuidle/state1
        echo schedutil >cpu0/cpufreq/scaling_governor
        echo powersave >cpu1/cpufreq/scaling_governor
        echo 10 >cpu0/cpuidle/state0/latency
        echo 11 >cpu0/cpuidle/state1/latency
        for one in state0 state1; do echo 0 >cpu0/cpuidle/$one/disable; done
        # The second run must not take what the first has set for what was there.
        for word in '' no-sleep undo undo; do
            sh "$tuning/cpu.sh" $word
            echo $(cat cpu*/cpufreq/scaling_governor cpu0/cpuidle/*/disable)
        done"#,
    ) else {
        return;
    };

    assert_eq!(
        printed.lines().collect::<Vec<_>>(),
        [
            "performance performance 0 0",
            "performance performance 0 1",
            "schedutil powersave 0 0",
            "schedutil powersave 0 0"
        ]
    );
}

#[test]
fn the_interrupts_of_one_nic_are_pinned_to_the_given_cpus() {
    let Some(printed) = run_isolated(
        "irq",
        r#"
        over /sys/class/net
        over /proc/irq
        mkdir -p /sys/class/net/here0/device/msi_irqs /sys/class/net/other0/device/msi_irqs
        touch /sys/class/net/here0/device/msi_irqs/41 /sys/class/net/here0/device/msi_irqs/43
        touch /sys/class/net/other0/device/msi_irqs/42
        for irq in 41 42 43; do
            mkdir /proc/irq/$irq
            echo 0-63 >/proc/irq/$irq/smp_affinity_list
        done
        echo 2 >/proc/irq/43/smp_affinity_list
        for cpus in 0-1 3 undo; do
            sh "$tuning/irq.sh" here0 $cpus
            echo $(cat /proc/irq/*/smp_affinity_list)
        done"#,
    ) else {
        return;
    };

    assert_eq!(
        printed.lines().collect::<Vec<_>>(),
        [
            "2 interrupts of here0 on processors 0-1",
            "0-1 0-63 0-1",
            "2 interrupts of here0 on processors 3",
            "3 0-63 3",
            "0-63 0-63 2"
        ]
    );
}

#[test]
fn virtio_interrupts_are_found_via_pci_and_a_nic_without_any_is_rejected() {
    let Some(printed) = run_isolated(
        "irq-virtio",
        r#"
        over /sys/class/net
        over /proc/irq
        mkdir -p "$scratch/pci/virtio2" "$scratch/pci/msi_irqs"
        mkdir /sys/class/net/here0 /sys/class/net/bare0
        ln -s "$scratch/pci/virtio2" /sys/class/net/here0/device
        for irq in 37 38; do
            touch "$scratch/pci/msi_irqs/$irq"
            mkdir /proc/irq/$irq
            echo 0-1 >/proc/irq/$irq/smp_affinity_list
        done
        for card in here0 bare0; do
            sh "$tuning/irq.sh" $card 1 2>&1 || echo "it ends with $?"
            echo $(cat /proc/irq/*/smp_affinity_list)
        done"#,
    ) else {
        return;
    };

    assert_eq!(
        printed.lines().collect::<Vec<_>>(),
        [
            "2 interrupts of here0 on processors 1",
            "1 1",
            "bare0 has no interrupts that can be moved",
            "it ends with 1",
            "1 1"
        ]
    );
}

#[test]
fn undo_restores_the_io_scheduler_and_the_timer() {
    let Some(printed) = run_isolated(
        "nvme",
        r#"
        over /sys/block
        over /var/lib
        mkdir -p /sys/block/disk0/queue "$scratch/bin"
        # A stub, so that the real systemctl is not called.
        cat >"$scratch/bin/systemctl" <<END
#!/bin/sh
case "\$1" in
    is-enabled) [ -f "$scratch/enabled" ] ;;
    enable) touch "$scratch/enabled" ;;
    disable) rm "$scratch/enabled" ;;
esac
END
        chmod +x "$scratch/bin/systemctl"
        PATH="$scratch/bin:$PATH"
        export PATH
        timer() { [ -f "$scratch/enabled" ] && echo timer || echo no timer; }

        echo 'none [mq-deadline] kyber' >/sys/block/disk0/queue/scheduler
        sh "$tuning/nvme.sh" disk0
        timer
        # The second run must not take what the first has set for what was there.
        sh "$tuning/nvme.sh" disk0
        sh "$tuning/nvme.sh" disk0 undo
        timer
        ls /var/lib/thalweg-tuning

        touch "$scratch/enabled"
        echo '[kyber] none' >/sys/block/disk0/queue/scheduler
        sh "$tuning/nvme.sh" disk0
        sh "$tuning/nvme.sh" disk0 undo
        timer"#,
    ) else {
        return;
    };

    assert_eq!(
        printed.lines().collect::<Vec<_>>(),
        [
            "none",
            "timer",
            "none",
            "mq-deadline",
            "no timer",
            // A timer that was already enabled stays enabled.
            "none",
            "kyber",
            "timer"
        ]
    );
}

#[test]
fn network_settings_are_raised_and_restored() {
    let Some(printed) = run_isolated(
        "network",
        r#"
        cd /proc/sys/net
        if ! [ -w core/somaxconn ]; then
            echo SKIPPED
            exit
        fi
        said() {
            echo $(cat core/somaxconn ipv4/tcp_max_syn_backlog ipv4/tcp_rmem ipv4/tcp_wmem \
                ipv4/tcp_slow_start_after_idle)
        }
        echo 5000 >core/somaxconn
        before=$(said)
        sh "$tuning/network.sh"
        said
        sh "$tuning/network.sh" undo
        [ "$(said)" = "$before" ] && echo "as before""#,
    ) else {
        return;
    };

    if printed == "SKIPPED\n" {
        return skip::skipped("the tuning of network", "no setting can be changed here");
    }
    assert_eq!(
        printed.lines().collect::<Vec<_>>(),
        [
            "16384 16384 4096 131072 33554432 4096 16384 33554432 0",
            "as before"
        ]
    );
}
