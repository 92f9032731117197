#!/bin/sh
# TCP, for many clients and for links with delay.
#
# Changes  net.core.somaxconn, net.ipv4.tcp_max_syn_backlog: connections that may wait to be taken;
#          the upper ends of net.ipv4.tcp_rmem and tcp_wmem: memory of one connection, grown on use;
#          net.ipv4.tcp_slow_start_after_idle: a connection keeps its pace over a pause. Until the
#          next start of the machine; what was there before is noted under /run/thalweg-tuning.
# Why      a fetch over a link of 10 Gbit/s and 20 ms has 25 MB under way; 4 MiB are a sixth of
#          that. Producers pause between bursts, and would begin each one slowly. Backlogs matter to
#          other servers only: the broker asks for 1,024 places per shard, and Linux allows 4,096.
# Undo     ./network.sh undo   (the values that were there)
# Gained   a higher rate over a link with delay, but only for connections with megabytes in flight.
#          Measure it from the other end, with `loadgen run --preset bulk --producers 1` and
#          `loadgen run --preset fetch-1 --partitions 16 --batch-bytes 1m --fill 256m`.
#          Slow start: a burst after a pause arrives sooner with Reno, but not with BBR.
#          Backlogs: nothing.
set -eu

. "$(dirname "$0")/notes"
cd /proc/sys/net

case "${1:-}" in
    undo) undo ;;
    '')
        set_to core/somaxconn 16384
        set_to ipv4/tcp_max_syn_backlog 16384
        set_to ipv4/tcp_rmem "4096 131072 33554432"
        set_to ipv4/tcp_wmem "4096 16384 33554432"
        set_to ipv4/tcp_slow_start_after_idle 0
        ;;
    *) echo "usage: $0 [undo]" >&2 && exit 2 ;;
esac
