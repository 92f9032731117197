#!/bin/sh
# Interrupts of the network card.
#
# Changes  the processors that serve the interrupts of one network card: those given, and no
#          others; until the next start of the machine. Stop irqbalance first, or it moves them
#          back. What was there before is noted under /run/thalweg-tuning.
# Why      the broker runs one thread on each of its cores. An interrupt on such a core takes its
#          time from the shard that lives there, and from that one only: partitions of one shard
#          then lag behind the rest. Leave the card's interrupts a core that `--cores` does not use;
#          with all cores in use, spread them evenly, one queue to a core.
# Undo     ./irq.sh INTERFACE undo, and systemctl start irqbalance if you stopped it
# Gained   not measured: load here comes over loopback, which has no interrupts, and 2 cores leave
#          none to spare.
#
# usage: ./irq.sh INTERFACE CPUS|undo     e.g. ./irq.sh eth0 0-1
set -eu

[ $# = 2 ] || { echo "usage: $0 INTERFACE CPUS|undo" >&2 && exit 2; }
interface=$1
cpus=$2
[ -d "/sys/class/net/$interface" ] || { echo "no interface $interface" >&2 && exit 1; }
. "$(dirname "$0")/notes"
notes=$notes.$interface

if [ "$cpus" = undo ]; then
    undo
    exit
fi

irqs=/sys/class/net/$interface/device/msi_irqs
# A virtio card has none itself: they are those of the PCI device that it belongs to.
[ -d "$irqs" ] || irqs=/sys/class/net/$interface/device/../msi_irqs
moved=0
for irq in "$irqs"/*; do
    [ -e "$irq" ] || continue
    set_to "/proc/irq/${irq##*/}/smp_affinity_list" "$cpus"
    moved=$((moved + 1))
done
[ "$moved" -gt 0 ] || { echo "$interface has no interrupts that can be moved" >&2 && exit 1; }
echo "$moved interrupts of $interface on processors $cpus"
