# shellcheck shell=bash
# The tests that cargo builds: unit tests, integration tests and the simulators.

step cargo_tests alone  fast - 'unit and integration tests'
step shard_tests idle   fast - 'the unit tests that run simulated brokers and clusters'
step simulator   idle   slow - 'more seeds of simulated brokers, clusters and journal crashes'
step clusters    idle   slow - 'simulated clusters of 1 to 7 nodes, each drawn from its seed'
step scale       idle   slow - 'the costs of a simulated cluster grow no faster than its size'
step hours       idle   slow - 'memory and disk use stay bounded in a long simulated run'
step mutated     shared slow - 'a live broker answers mutated frames as predicted'

# For root, a test that lacks a tool fails. The container image has a step of its own.
step_cargo_tests() {
    local status line list=$SCRATCH/skipped
    ! is_root || export THALWEG_TOOLS_REQUIRED=1
    build_tested || return
    THALWEG_SKIPPED=$list THALWEG_CACHE=$CACHE THALWEG_LOADGEN=$TARGET/sim/loadgen \
        THALWEG_FUZZ_SEED=$SEED CONTAINER_ENGINE='' \
        cargo test "${TESTED[@]}" --exclude thalweg-shard --no-fail-fast
    status=$?
    [ ! -f "$list" ] || while read -r line; do
        [[ $line == 'SKIPPED the container image:'* ]] || skip "${line#SKIPPED }"
    done <"$list"
    return "$status"
}

step_shard_tests() {
    build_tested && THALWEG_FUZZ_SEED=$SEED tested thalweg_shard
}

# A failing seed is printed with the command that repeats it.
# Each of the two keeps one core busy.
step_simulator() {
    local states status
    build_tested || return
    THALWEG_CRASH_STATES=$CRASH_STATES tested journal_crash --nocapture \
        >"$SCRATCH/journal_crash.log" 2>&1 &
    states=$!
    THALWEG_SIM_SEEDS=$SIM_SEEDS tested simulator --nocapture
    status=$?
    # Three nodes take longer than one.
    THALWEG_SIM_SEEDS=$((SIM_SEEDS / 2)) tested thalweg_shard --nocapture \
        cluster::chance::a_cluster || status=1
    wait "$states" || status=1
    cat "$SCRATCH/journal_crash.log"
    return "$status"
}

# One process per core. The first runs the seeds that have found a fault, and those from 0 on; the
# second begins at SEED.
step_clusters() {
    local test=(thalweg_shard --nocapture random_clusters) other status
    build_tested || return
    THALWEG_SIM_FIRST=$SEED THALWEG_SIM_SEEDS=$((CLUSTER_SEEDS / 2)) tested "${test[@]}" \
        >"$SCRATCH/clusters.log" 2>&1 &
    other=$!
    THALWEG_SIM_SEEDS=$((CLUSTER_SEEDS / 2)) tested "${test[@]}"
    status=$?
    wait "$other" || status=1
    cat "$SCRATCH/clusters.log"
    return "$status"
}

step_scale() {
    build_tested || return
    THALWEG_SIM_NODES=$SCALE_NODES THALWEG_SIM_BALANCED_NODES=$SCALE_BALANCED_NODES \
        tested thalweg_shard --nocapture cluster::scale
}

step_hours() {
    build_tested || return
    THALWEG_SIM_PARTITIONS=$HOURS_PARTITIONS THALWEG_SIM_SECONDS=$HOURS_SECONDS \
        tested simulator_long --nocapture
}

step_mutated() {
    build_tested || return
    THALWEG_HOSTILE_FRAMES=$HOSTILE_FRAMES THALWEG_HOSTILE_SEED=$SEED \
        tested hostile mutated --nocapture
}
