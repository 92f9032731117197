# shellcheck shell=bash
# Tiered topics beside untiered ones, and beside those of real Kafka brokers.

step tiered_alike        ci        90 shared python 'clients, the console and the mirror cannot tell a tiered topic'
step tiered_beside_kafka ci        70 shared python,java,mvn "config errors, offsets and objects agree with Kafka's"
step tiered_move         rotating 150 alone  root,python,java,mvn 'a tiered Kafka topic moves onto a disk of a quarter of its size'
step tiered_bench        rotating 150 alone  python3 'the measurement of tiered storage works, at its small size'
step tiered_aims         long     500 last   python3,release 'tiered storage is measured against MinIO'

TIERED_PLUGIN=$CACHE/tiered-storage-4.4.0

step_tiered_alike() { try_mirror tiered_alike "$TARGET/tests/thalweg"; }

step_tiered_beside_kafka() {
    install_jars tiered-storage "$TIERED_PLUGIN" &&
        try_mirror tiered_beside_kafka "$TARGET/tests/thalweg" "$TOOL_JARS" "$TIERED_PLUGIN"
}

step_tiered_move() {
    local status=0
    install_jars tiered-storage "$TIERED_PLUGIN" || return
    timeout -k 9 900 unshare --mount "$CACHE/venv/bin/python" -B tests/nodes/tiered_move.py \
        "$TARGET/tests/thalweg" "$SCRATCH" "$TOOL_JARS" "$TIERED_PLUGIN" || status=$?
    case $status in
        0) ;;
        77) skip 'needs a loop device' ;;
        *) log_ends "$SCRATCH"/*.log "$SCRATCH"/kafka/*.log; return 1 ;;
    esac
}

step_tiered_bench() { measure_tiering --small; }

step_tiered_aims() { measure_tiering; }

measure_tiering() { # options
    install_minio && timeout -k 9 900 python3 -B tests/nodes/tiered_bench.py \
        "$TARGET"/tests/{thalweg,loadgen} "$MINIO/bin/minio" "$SCRATCH" "$@"
}
