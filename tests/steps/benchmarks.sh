# shellcheck shell=bash
# The load generator at small sizes, and the guard on instructions per batch.

step presets      rotating 120 alone python,release 'every preset of loadgen runs and loses no record'
step instructions rotating 120 idle  valgrind,release 'instructions per batch are within 5 % of the recorded ones'

step_presets() {
    "$TARGET/tests/loadgen" smoke --thalweg-bin "$TARGET/tests/thalweg" \
        --data-dir "$SCRATCH/presets" || return 1
    echo 'a sweep over two rates, flushed and relaxed, over TLS'
    "$TARGET/tests/loadgen" sweep --thalweg-bin "$TARGET/tests/thalweg" --against thalweg-relaxed \
        --data-dir "$SCRATCH/sweep" --rates 1k,2k --repeats 1 --seconds 1 --warm-up 0 --no-limits \
        --tls --plot "$SCRATCH/sweep/two" && grep -q relaxed "$SCRATCH/sweep/two-sweep.svg" ||
        return 1
    echo 'three nodes, with their default replication factor'
    mkdir "$SCRATCH/replicated" || return 1
    "$CACHE/venv/bin/python" -B tests/nodes/loadgen.py "$TARGET/tests/thalweg" \
        "$TARGET/tests/loadgen" "$SCRATCH/replicated" ||
        { log_ends "$SCRATCH"/replicated/*.log; return 1; }
    echo 'three brokers, of which one after the other is killed'
    load_with_kills killed --preset two-million-3 || return 1
    echo 'the same with too many partitions for a connection to each, and with a group'
    load_with_kills killed-many --preset both --partitions 300 --producers 2 --consumers 2 \
        --groups 1 --record-bytes 100 --rate 5k --linger-ms 50
}

# load_with_kills FOLDER OPTIONS...
load_with_kills() {
    local folder=$SCRATCH/$1
    mkdir "$folder" && "$TARGET/tests/loadgen" versus "${@:2}" --nodes 3 \
        --kill-every 2 --restart-after 1 --seconds 6 --repeats 1 --no-limits --cache-bytes 64MiB \
        --against thalweg-node --thalweg-bin "$TARGET/tests/thalweg" --data-dir "$folder" \
        >"$folder.log" 2>&1
    local status=$?
    cat "$folder.log"
    [ "$status" = 0 ] && grep -q 'killed  *[1-9][0-9]* brokers' "$folder.log" &&
        grep -q '^thalweg: .*all 3 brokers and the client shared' "$folder.log"
}

# Counted by callgrind, so that what else runs on the machine makes no difference.
step_instructions() { cargo bench "${TRIED[@]}"; }
