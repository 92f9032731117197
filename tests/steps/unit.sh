# shellcheck shell=bash
# The tests that cargo builds: unit tests, integration tests and the simulators.

step tidy          quick     30 idle   - 'the source follows the rules of style'
step unit_tests    quick    210 alone  - 'the unit tests of the libraries'
step cargo_tests   ci       360 alone  - 'the integration tests, and the benchmarks at their small sizes'
step shard_tests   default  180 idle   - 'the scripted tests of one simulated broker'
step cluster_tests ci       420 idle   - 'the scripted tests of simulated clusters'
step demotions     ci       300 idle   - 'simulated clusters with slow, demoted or overloaded nodes'
step simulator     ci       180 idle   - 'seeds of simulated brokers, clusters and journal crashes'
step clusters      default  180 idle   - 'simulated clusters of 1 to 7 nodes, each drawn from its seed'
step migrations    ci       120 idle   - 'two simulated clusters and the mirror, scripted and from seeds'
step tiered_seeds  ci       120 idle   - 'simulated clusters with an object store, scripted and from seeds'
step allocations   ci        60 idle   - 'fuzzed decoders and a simulated broker use bounded memory'
step replay_seeds  ci        30 idle   - 'tests/replay repeats a seed of each simulation'
step scale         rotating 180 idle   - 'the costs of a simulated cluster grow no faster than its size'
step hours         rotating 120 idle   - 'memory and disk use stay bounded in a long simulated run'
step atomics       rotating  60 idle   - "the runtime's own atomics are right under the memory model"
step mutated       rotating  60 shared - 'a live broker answers mutated frames as predicted'

step_tidy() { tested tidy; }

step_atomics() {
    local models=(--manifest-path tests/loom/Cargo.toml --locked -q --target-dir "$TARGET/loom")
    twice cargo fetch --manifest-path tests/loom/Cargo.toml --locked &&
        cargo clippy "${models[@]}" -- -D warnings && cargo run "${models[@]}"
}

# The simulated brokers and clusters have steps of their own, which can run beside others.
step_unit_tests() { cargo_test --lib --exclude simulator; }

step_cargo_tests() { cargo_test --bins --test '*' --bench '*' --exclude simulator --exclude tidy; }

# In CI, a test that lacks a tool fails. The container image has a step of its own.
cargo_test() { # the targets
    local status line list=$SCRATCH/skipped
    ! { is_root && includes_tier ci; } || export THALWEG_TOOLS_REQUIRED=1
    THALWEG_SKIPPED=$list THALWEG_CACHE=$CACHE THALWEG_LOADGEN=$TARGET/sim/loadgen \
        THALWEG_FUZZ_SEED=$SEED CONTAINER_ENGINE='' \
        cargo test "${TESTED[@]}" "$@" --no-fail-fast
    status=$?
    [ ! -f "$list" ] || while read -r line; do
        [[ $line == 'SKIPPED the container image:'* ]] || skip "${line#SKIPPED }"
    done <"$list"
    return "$status"
}

step_shard_tests() { THALWEG_FUZZ_SEED=$SEED tested broker; }

# The step `simulator` runs the skipped test with more seeds.
step_cluster_tests() { THALWEG_FUZZ_SEED=$SEED tested cluster --skip chance::a_cluster; }

step_demotions() { tested sick_nodes; }

# Both programs count allocations. The step `hours` runs the second at a larger size.
step_allocations() { THALWEG_FUZZ_SEED=$SEED tested wire_fuzz && tested hours; }

step_replay_seeds() {
    local names name
    names=$(tests/replay --list) || return 1
    for name in $names; do
        runs_a_test tests/replay "$name" 1 || return 1
    done
    ! tests/replay unknown 1 && ! tests/replay cluster one
}

# A failing seed is printed with the command that repeats it.
# Each of the two keeps one core busy.
step_simulator() {
    local states status
    THALWEG_CRASH_STATES=$CRASH_STATES tested journal_crash --nocapture \
        >"$SCRATCH/journal_crash.log" 2>&1 &
    states=$!
    THALWEG_SIM_SEEDS=$SIM_SEEDS tested random_brokers --nocapture
    status=$?
    # Three nodes take longer than one.
    THALWEG_SIM_SEEDS=$((SIM_SEEDS / 2)) tested cluster --nocapture chance::a_cluster || status=1
    wait "$states" || status=1
    cat "$SCRATCH/journal_crash.log"
    return "$status"
}

# One process per core. One begins at SEED. The other begins at 0, except in the long run, where all
# seeds are fresh.
step_clusters() {
    local test=(random_clusters --nocapture) first=0 other status
    if [ -n "${THALWEG_LONG:-}" ]; then
        # For thousands of seeds, the longer build of an optimised simulator pays off.
        local TESTED=(--locked --profile seeds -p simulator)
        first=$((SEED + CLUSTER_SEEDS / 2))
    fi
    THALWEG_SIM_FIRST=$SEED THALWEG_SIM_SEEDS=$((CLUSTER_SEEDS / 2)) tested "${test[@]}" \
        >"$SCRATCH/clusters.log" 2>&1 &
    other=$!
    THALWEG_SIM_FIRST=$first THALWEG_SIM_SEEDS=$((CLUSTER_SEEDS / 2)) tested "${test[@]}"
    status=$?
    wait "$other" || status=1
    cat "$SCRATCH/clusters.log"
    return "$status"
}

step_migrations() {
    tested mirror --skip random_migrations &&
        THALWEG_SIM_FIRST=$SEED THALWEG_SIM_SEEDS=$MIGRATION_SEEDS \
            tested mirror --nocapture random_migrations
}

step_tiered_seeds() {
    THALWEG_SIM_FIRST=$SEED THALWEG_SIM_SEEDS=$((CLUSTER_SEEDS / 4)) tested tiered
}

step_scale() {
    THALWEG_SIM_NODES=$SCALE_NODES THALWEG_SIM_BALANCED_NODES=$SCALE_BALANCED_NODES \
        tested cluster --nocapture scale::
}

step_hours() {
    THALWEG_SIM_PARTITIONS=$HOURS_PARTITIONS THALWEG_SIM_SECONDS=$HOURS_SECONDS \
        tested hours --nocapture
}

step_mutated() {
    THALWEG_HOSTILE_FRAMES=$HOSTILE_FRAMES THALWEG_HOSTILE_SEED=$SEED \
        tested all hostile::mutated --nocapture
}
