# shellcheck shell=bash
# Clusters of real processes, under faults and upgrades.

step cluster          ci       180 alone  root,python,java,go 'three nodes lose nothing under each fault'
step cluster_variants rotating 240 alone  root,python,java,go 'the same with two shards, relaxed topics and transactions'
step sick_nodes       rotating 480 alone  root,python,java,nft,tc 'a slow node is named and demoted, and overload demotes none'
step last_copy        default   90 shared python3 "an operator's mistakes destroy no last copy of a record"
step kept_guards      ci        40 shared python3 'an upgrade keeps remembered defaults, set-aside copies and quarantined files'
step ordinary_week    ci        40 shared python3 'ordinary operations under load leave nothing for the operator'
step dead_node        ci        30 shared python3 'four nodes replace a dead one, and then outlive the loss of a second'
step moves            rotating  90 alone  python,java 'replicas move under load and kills, and lose nothing'
step members          rotating  90 alone  python,java 'nodes join, change their address and are removed under load'
step elastic          rotating 150 alone  python,java,go 'transactions survive growing and shrinking with kills'
step racks            rotating  30 alone  python 'a consumer reads in its rack, and outlives that node'
step leader_changes   ci        60 alone  python,java,go,platformatic 'consumers of four libraries outlive a demotion, an election and a stop'
step memory_replay    rotating  60 alone  root,python 'forty consumers replay scattered batches from a broker in 256 MiB'
step memory_cap       rotating 170 alone  root,python 'a broker in 256 and 512 MiB limits all state, and outlives stalled consumers'
step many_shards      ci        60 alone  python3 'with up to 32 cores, a request has few flushes and wake-ups, and sends are zero-copy'
step small_volume     rotating  90 alone  root,python3 '16 shards fill at least 70 % of a volume of 5 GiB'
step disk_retention   ci        95 alone  root,python3 'small volumes are overwritten ten times, and refuse no write'
step storm            rotating  90 alone  python 'five nodes lose and repeat nothing under random faults'
step secure_storm     rotating  90 alone  python 'the same on three nodes with SASL_SSL, ACLs and encrypted links'
step soak             long     600 alone  root,python,release 'four nodes with every feature on lose and leak nothing under seeded faults'
step build_released   ci       300 idle   root 'the broker of the last release is built'
step upgrade          ci       120 last   root,python,java,go 'upgrade, downgrade and later growth lose nothing'
step upgrade_clients  ci        60 last   root,python,java,go 'clients outlive the upgrade of a single node'
step upgrade_refused  rotating 300 last   python3 'an older cluster refuses a rolling upgrade, and takes one with a full stop'

after soak build_released
after upgrade build_released
after upgrade_clients build_released

# Its brokers forget what they have not flushed: each kill is a power cut, too. Writers of
# transactions meet the faults by which they lose their coordinator, or are lost themselves; the
# others they pass as well, but take minutes.
step_cluster() {
    "$CACHE/venv/bin/python" -B -m doctest tests/nodes/clients.py &&
        try_nodes 1800 "$TARGET/tests/thalweg-faults" plain
}

step_cluster_variants() {
    local broker=$TARGET/tests/thalweg-faults
    try_nodes 300 "$broker" plain --shards 2 --only killed,frozen,wiped,rolled &&
        try_nodes 300 "$TARGET/tests/thalweg" plain --shards 2 --only killed,frozen,rolled \
            --override listener.layout=auto --override log.flush.interval.messages=1000000 &&
        try_nodes 300 "$broker" transactions --only killed,orphaned,all_powerless &&
        try_relayed_nodes "$broker"
}

try_relayed_nodes() { # the broker
    mkdir "$SCRATCH/relayed" || return 1
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/relayed.py "$1" "$SCRATCH/relayed" &&
        return
    log_ends "$SCRATCH"/relayed/*.log
    return 1
}

# It takes four minutes, beside no other step. Its budget is twice that, so it has a part of its own.
step_sick_nodes() {
    local status=0 python=$CACHE/venv/bin/python
    timeout -k 9 900 "$python" -B tests/nodes/sick_nodes.py "$TARGET/tests/thalweg" "$SCRATCH" \
        "librdkafka=$python tests/clients/writer.py" \
        "java=java -Xmx256m -XX:TieredStopAtLevel=1 -cp $TARGET/tests/java:$TOOL_JARS/* Writer" \
        --only "$SICK_CASES" || status=$?
    case $status in
        0) ;;
        77) skip 'needs nftables, tbf and a cgroup that limits writes' ;;
        *) log_ends "$SCRATCH"/*/node*.log; return 1 ;;
    esac
}

step_last_copy() { operate last_copy; }

step_kept_guards() { operate kept_guards; }

step_ordinary_week() { operate ordinary_week; }

step_dead_node() { operate dead_node; }

operate() { # the script, and more arguments
    timeout -k 9 300 python3 -B "tests/nodes/$1.py" "$TARGET/tests/thalweg" "$SCRATCH" "${@:2}" &&
        return
    log_ends "$SCRATCH"/*/*.log
    return 1
}

step_moves() {
    mkdir "$SCRATCH/moves" || return 1
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/moves.py "$TARGET/tests/thalweg" \
        "$SCRATCH/moves" "$TOOL_JARS" && return
    log_ends "$SCRATCH"/moves/*.log
    return 1
}

step_members() {
    mkdir "$SCRATCH/members" || return 1
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/members.py "$TARGET/tests/thalweg" \
        "$SCRATCH/members" java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$TOOL_JARS/*" && return
    log_ends "$SCRATCH"/members/*.log
    return 1
}

# As in `cluster`, each kill is a power cut too.
step_elastic() {
    local python=$CACHE/venv/bin/python go=$TARGET/tests/go
    local java="java -Xmx256m -XX:TieredStopAtLevel=1 -cp $TARGET/tests/java:$TOOL_JARS/*"
    THALWEG_FAULTS=volatile-disk timeout -k 9 600 "$python" -B tests/nodes/elastic.py \
        "$TARGET/tests/thalweg-faults" "$SCRATCH" \
        --client librdkafka "$python tests/clients/transaction_writer.py" \
        "$python tests/clients/reader.py" \
        --client franz-go "$go/transaction_writer franz-go" "$go/reader" \
        --client java "$java TransactionWriter" "$java CommittedReader" && return
    log_ends "$SCRATCH"/*.log
    return 1
}

step_racks() {
    mkdir "$SCRATCH/racks" || return 1
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/racks.py "$TARGET/tests/thalweg" \
        "$SCRATCH/racks" && return
    log_ends "$SCRATCH"/racks/*.log
    return 1
}

step_leader_changes() {
    local python=$CACHE/venv/bin/python node="node tests/clients/platformatic/reader.js"
    local java="java -Xmx256m -XX:TieredStopAtLevel=1 -cp $TARGET/tests/java:$TOOL_JARS/*"
    DEFAULT_SETTINGS=1 NODE_PATH=$CACHE/platformatic/node_modules timeout -k 9 300 \
        "$python" -B tests/nodes/leader_changes.py "$TARGET/tests/thalweg" "$SCRATCH" \
        "platformatic-2.12=$node platformatic-2.12" "platformatic-2.20=$node platformatic-2.20" \
        "librdkafka=$python tests/clients/reader.py" "franz-go=$TARGET/tests/go/reader" \
        "java=$java CommittedReader" && return
    log_ends "$SCRATCH"/*.log
    return 1
}

step_memory_cap() {
    local mib status=0
    "$CACHE/venv/bin/python" -B -m doctest tests/nodes/memory_cap.py || return 1
    for mib in $MEMORY_CAPS; do
        mkdir "$SCRATCH/$mib" || return 1
        timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/memory_cap.py \
            "$TARGET/tests/thalweg" "$SCRATCH/$mib" --mib "$mib" --stalled "$STALLED_CONSUMERS" \
            --seed "$SEED" || status=$?
        case $status in
            0) rm -r "${SCRATCH:?}/$mib" ;;
            77) skip 'needs a memory cgroup'; return ;;
            *) log_ends "$SCRATCH/$mib"/*.log; return 1 ;;
        esac
    done
}

step_memory_replay() {
    local status=0
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/memory_replay.py \
        "$TARGET/tests/thalweg" "$SCRATCH" || status=$?
    case $status in
        0) ;;
        77) skip 'needs a memory cgroup' ;;
        *) log_ends "$SCRATCH"/*.log; return 1 ;;
    esac
}

step_many_shards() {
    timeout -k 9 400 python3 -B tests/nodes/many_shards.py "$TARGET/tests/thalweg" "$SCRATCH" ||
        { log_ends "$SCRATCH"/*/*.log; return 1; }
}

step_small_volume() { on_loop_volumes small_volume; }

step_disk_retention() { on_loop_volumes disk_retention; }

on_loop_volumes() { # the script
    local status=0
    timeout -k 9 400 unshare --mount python3 -B "tests/nodes/$1.py" \
        "$TARGET/tests/thalweg" "$SCRATCH" || status=$?
    case $status in
        0) ;;
        77) skip 'needs a loop device' ;;
        *) log_ends "$SCRATCH"/*/*.log; return 1 ;;
    esac
}

step_storm() { try_storm "$STORM_SECONDS"; }

# By default this is one round of all faults.
step_secure_storm() { try_storm "$SECURE_STORM_SECONDS" --secured --nodes 3; }

try_storm() { # the seconds after which no round of faults starts, and options of the storm
    mkdir "$SCRATCH/storm" || return 1
    timeout -k 9 $(($1 + 400)) "$CACHE/venv/bin/python" -B tests/nodes/storm.py \
        "$TARGET/tests/thalweg" "$SCRATCH/storm" --seconds "$1" --seed "$SEED" "${@:2}" && return
    log_ends "$SCRATCH"/storm/*.log
    return 1
}

# The runner removes SCRATCH, so the folder is elsewhere, and stays after a failure.
step_soak() {
    local status=0 python=$CACHE/venv/bin/python folder=$TARGET/soak-$SEED
    step_build_released && install_minio || return
    "$python" -B -m doctest tests/nodes/soak_watch.py &&
        PYTHONPATH=tests/nodes "$python" -B -m unittest soak_rules && rm -rf "$folder" || return 1
    timeout -k 60 $((SOAK_SECONDS + 1500)) unshare --mount "$python" -B tests/nodes/soak.py \
        "$TARGET/tests/thalweg" "$RELEASED_BROKER" "$MINIO/bin/minio" "$folder" \
        --seed "$SEED" --seconds "$SOAK_SECONDS" || status=$?
    case $status in
        0) rm -r "$folder" ;;
        77) skip 'needs a loop device' ;;
        *) log_ends "$folder"/n*.log; echo "the logs and the data are in $folder"; return 1 ;;
    esac
}

step_upgrade() {
    step_build_released || return
    # The released broker is not optimised, so the upgraded nodes would demote it as slow.
    try_nodes 300 "$TARGET/tests/thalweg" "$UPGRADED_CLIENTS" --earlier "$RELEASED_BROKER" \
        --override auto.demote.enable=false &&
        grow_released 1 && grow_released 3
}

step_upgrade_clients() {
    local python=$CACHE/venv/bin/python go=$TARGET/tests/go
    local java="java -Xmx256m -XX:TieredStopAtLevel=1 -cp $TARGET/tests/java:$TOOL_JARS/*"
    step_build_released || return
    timeout -k 9 300 "$python" -B tests/nodes/upgraded_clients.py "$TARGET/tests/thalweg" \
        "$RELEASED_BROKER" "$SCRATCH" \
        --client librdkafka "$python tests/clients/writer.py" "$python tests/clients/reader.py" \
        --client franz-go "$go/writer" "$go/reader" \
        --client java "$java Writer" "$java CommittedReader" && return
    log_ends "$SCRATCH"/*.log
    return 1
}

step_upgrade_refused() {
    RELEASED=$RELEASED_BEFORE step_build_released && operate upgrade_refused "$RELEASED_BROKER"
}

grow_released() { # the number of nodes that the release has
    local folder=$SCRATCH/upgraded-$1
    mkdir "$folder" || return 1
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/upgraded.py "$TARGET/tests/thalweg" \
        "$RELEASED_BROKER" "$folder" "$1" && return
    log_ends "$folder"/*.log
    return 1
}

released_commit() {
    git rev-parse -q --verify "$RELEASED^{commit}" || skip "needs commit $RELEASED in git's history"
}

step_build_released() {
    RELEASED_BROKER=$CACHE/thalweg-$(released_commit) || return
    [ -x "$RELEASED_BROKER" ] || build_released "$RELEASED_BROKER"
}

# Not optimised: that takes a fraction of the time, and the trial asks little of a broker.
build_released() { # where the program goes
    local source=$SCRATCH/released
    mkdir "$source" && git archive "$RELEASED" | tar -x -C "$source" || return 1
    twice cargo build -q --locked --bin thalweg --manifest-path "$source/Cargo.toml" \
        --target-dir "$source/target" --config 'profile.dev.package."*".opt-level=0' \
        --config profile.dev.debug=false --config profile.dev.incremental=false || return 1
    cp "$source/target/debug/thalweg" "$1.part" && mv "$1.part" "$1" && rm -rf "$source"
}

# The most seconds that it may take, the broker, what its clients write (`plain` records,
# `transactions` or `both`), and options of the trial.
try_nodes() {
    local seconds=$1 broker=$2 what=$3
    local python=$CACHE/venv/bin/python java="java -Xmx256m -XX:TieredStopAtLevel=1"
    local go=$TARGET/tests/go writers=()
    java+=" -cp $TARGET/tests/java:$TOOL_JARS/*"
    shift 3
    if [ "$what" != transactions ]; then
        writers=("franz-go=$go/writer" "java=$java Writer")
    fi
    if [ "$what" != plain ]; then
        set -- "$@" \
            --transactions "librdkafka-txn=$python tests/clients/transaction_writer.py" \
            --transactions "franz-go-txn=$go/transaction_writer franz-go" \
            --transactions "sarama-txn=$go/transaction_writer sarama" \
            --transactions "java-txn=$java TransactionWriter"
    fi
    rm -rf "$SCRATCH/cluster" && mkdir "$SCRATCH/cluster" || return 1
    timeout -k 9 "$seconds" "$python" -B tests/nodes/trial.py --others "$OTHER_PARTITIONS" "$@" \
        "$SCRATCH/cluster" "$broker" "$python tests/clients/reader.py" \
        "librdkafka=$python tests/clients/writer.py" "${writers[@]}" && return
    log_ends "$SCRATCH"/cluster/*/node*.log
    return 1
}
