# shellcheck shell=bash
# The load generator at small sizes, and the guard on instructions per batch.

step presets      rotating 120 alone python,release 'every preset of loadgen runs and loses no record'
step results_page rotating  90 alone java,release 'the results page has floors, retention, a chart over time and the Java client'
step cold_replay  rotating  60 alone java 'the preset replay empties the caches of Thalweg and of Kafka'
step instructions rotating 120 idle  valgrind,release 'instructions per batch are within 3 % of the recorded ones'
step instruction_guard ci   60 shared valgrind 'the same in the build of the tests'
step own_workload ci        60 shared python3 'a workload file works in each command of loadgen, with HTML reports'
step slow_broker  rotating 120 alone python3,java "behind a slow broker, loadgen's requests grow as those of Apache's producer do"
step cross_check  rotating 180 alone python3,java,go 'three clients run the pipeline on Thalweg and on Kafka'
step benchmarker  rotating 180 shared python,java,unshare "loadgen's variants, gate, traffic and parts work on Thalweg and on Kafka"
step benchmarker_figures long 600 last python,java,unshare "loadgen's gate, parts and bursts give the right figures"

step_benchmarker() { ask_loadgen; }

step_benchmarker_figures() { ask_loadgen --figures; }

ask_loadgen() { # options
    local jars
    jars=$("$TARGET/tests/loadgen" kafka fetch) &&
        timeout -k 9 1200 "$CACHE/venv/bin/python" -B tests/nodes/benchmarker.py \
            "$TARGET/tests/thalweg" "$SCRATCH" "$TARGET/tests/loadgen" "$jars" "$@"
}

step_own_workload() { try_loadgen own_workload; }

step_slow_broker() { try_loadgen slow_broker; }

step_cross_check() {
    (cd tests/clients/go && go_tool test ./fixed_rate &&
        go_tool build -o "$TARGET/tests/go/" ./fixed_rate) &&
        try_loadgen cross_check "$TARGET/tests/go/fixed_rate"
}

try_loadgen() { # a script, and its arguments between loadgen and the folder
    timeout -k 9 600 python3 "tests/nodes/$1.py" "$TARGET"/tests/{thalweg,loadgen} "${@:2}" \
        "$SCRATCH" && return
    log_ends "$SCRATCH"/*.log
    return 1
}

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

# A report warns unless the broker has read about as much from its disk as it returned.
step_cold_replay() {
    local log=$SCRATCH/replay.log
    "$TARGET/tests/loadgen" versus --preset replay --rate 1k --seconds 2 --repeats 1 --no-limits \
        --against kafka --kafka-warm-up 0 --cache-bytes 64MiB \
        --thalweg-bin "$TARGET/tests/thalweg" --data-dir "$SCRATCH/replay" | tee "$log" &&
        [ "$(grep -c 'replayed .* disk bytes read per byte' "$log")" = 4 ] &&
        ! grep 'the replay of' "$log"
}

step_results_page() {
    local out=$SCRATCH/page
    local common=(--thalweg-bin "$TARGET/tests/thalweg" --data-dir "$SCRATCH/data" --repeats 1
        --no-limits --floor-seconds 0.2)
    "$TARGET/tests/loadgen" versus --preset steady-2m --rate 300k --seconds 16 --warm-up 0 \
        --against thalweg-relaxed --out "$out" "${common[@]}" &&
        grep -q 'Thalweg, relaxed' "$out/latency-over-time.svg" &&
        grep -q '| p99 us of the worst interval | [0-9]' "$out/README.md" &&
        grep -q '| % deleted by retention | [0-9]' "$out/README.md" &&
        grep -Eq 'of that durability \| [0-9]|not shown as floors' "$out/README.md" || return 1
    echo 'rows that start their own brokers'
    "$TARGET/tests/loadgen" results --presets pipeline-3-nodes,pipeline-slow-node --seconds 2 \
        --against thalweg-relaxed --out "$out" "${common[@]}" &&
        grep -q '^| pipeline-3-nodes | end-to-end p99 us | [0-9]' "$out/README.md" &&
        [ "$(grep -c 'one node was stopped for 90 ms' "$out/README.md")" = 1 ] || return 1
    echo "Apache's Java client, with two drivers"
    "$TARGET/tests/loadgen" versus --preset java-50k --rate 1k --seconds 2 --warm-up 1 \
        --against thalweg-threads --new-directories --summary "$out/java.txt" "${common[@]}" &&
        grep -A 2 "^client's mean request latency" "$out/java.txt" | grep -q thalweg-threads &&
        [ -z "$(find "$SCRATCH/data" -mindepth 1 -name data)" ]
}

# load_with_kills FOLDER OPTIONS...
load_with_kills() {
    local folder=$SCRATCH/$1
    mkdir "$folder" && "$TARGET/tests/loadgen" versus "${@:2}" --nodes 3 \
        --kill-every 2 --restart-after 1 --seconds 6 --repeats 1 --no-limits --cache-bytes 64MiB \
        --against second=thalweg --thalweg-bin "$TARGET/tests/thalweg" --data-dir "$folder" \
        >"$folder.log" 2>&1
    local status=$?
    cat "$folder.log"
    [ "$status" = 0 ] && grep -q 'killed  *[1-9][0-9]* brokers' "$folder.log" &&
        grep -q '^thalweg: .*all 3 brokers and the client shared' "$folder.log"
}

# Counted by callgrind, so that what else runs on the machine makes no difference.
step_instructions() { cargo bench "${TRIED[@]}"; }

step_instruction_guard() {
    cargo test "${TESTED[@]}" --bench instructions -- --bench ${THALWEG_RECORD:+--record}
}
