# shellcheck shell=bash
# Directories and sizes. An environment variable of the same name overrides a size.

CACHE=${THALWEG_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/thalweg}
TARGET=${CARGO_TARGET_DIR:-$PWD/target}
TOOL_JARS=$CACHE/kafka-tools-4.4.0 # Apache's tools, Java client and Connect
APPLICATIONS=$CACHE/applications-4 # Kafka Streams, Debezium and a schema registry
ESLINT=$CACHE/eslint-10
PROMETHEUS=$CACHE/prometheus       # the programs prometheus and promtool

size() { # by default, with --long
    if [ -z "${THALWEG_LONG:-}" ]; then echo "$1"; else echo "$2"; fi
}

: "${SIM_SEEDS:=$(size 20 2000)}"
: "${CLUSTER_SEEDS:=$(size 20 3000)}"
: "${MIGRATION_SEEDS:=$(size 20 2000)}"
: "${SCALE_NODES:=$(size 12,50 12,50,150)}"
: "${SCALE_BALANCED_NODES:=$(size 0 12)}" # a node joins the clusters up to this size
: "${STORM_SECONDS:=$(size 20 300)}"
: "${SECURE_STORM_SECONDS:=$(size 1 300)}"
: "${SOAK_SECONDS:=300}" # after which no further fault starts
: "${STALLED_CONSUMERS:=$(size 400 4000)}"
: "${MEMORY_CAPS:=$(size 256 '256 512')}"
: "${CRASH_STATES:=$(size 1000 50000)}"
: "${KILLS:=$(size 12 100)}"
: "${PLAIN_KILLS:=$(size 6 100)}"
: "${POWER_CUTS:=$(size 6 20)}"
: "${HOURS_PARTITIONS:=$(size 1000 20000)}"
: "${HOURS_SECONDS:=$(size 300 10800)}"
: "${HOSTILE_FRAMES:=$(size 8000 100000)}"
: "${PLANTED_STRIKES:=20}" # a planted bug must be caught within this many kills or power cuts
: "${LEDGER_BATCHES:=500}"
: "${RESTART_PARTITIONS:=20000}"
: "${OTHER_PARTITIONS:=0}" # idle partitions in the three-node trials
: "${SICK_CASES:=}"        # cases of tests/nodes/sick_nodes.py; empty means all

# What also runs against Kafka.
: "${COMPARED_FAULTS=$(size none '')}" # faults of tests/nodes/trial.py; empty means all
: "${COMPARED_CLIENTS:=plain}"         # or `transactions`
: "${COMPARED_WORK:=$(size transactions 'transactions compaction rebalance heartbeats')}"
: "${COMPARED_APPLICATIONS=$(size '' 'java_streams copiers')}"

: "${RELEASED:=62e8fd3f}"        # the commit of the last release, which is the oldest peer
: "${RELEASED_BEFORE:=c433d6c1}" # and of the one before it, whose nodes are refused
: "${UPGRADED_CLIENTS:=both}"    # or `plain`, without transactions

: "${CHANGED_SECONDS:=420}" # the budget that changed paths may add to a run of CI
: "${WIDE_SECONDS:=2000}"   # a change that calls for more than this adds no release build

: "${JOBS:=3}"
: "${PROGRESS_SECONDS:=15}" # between two lines that name the running steps
: "${STEP_SECONDS:=$(size 3000 $((HOURS_SECONDS + 7200)))}" # a step that takes longer is stopped

# The default run tests a change, so it is repeatable. The long run searches with a new seed.
: "${SEED:=$(size 20261220 "$(date +%s)")}"
export SEED

export PYTHONDONTWRITEBYTECODE=1
