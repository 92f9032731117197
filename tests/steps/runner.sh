# shellcheck shell=bash
# Declares steps, reads the command line, and runs one step. Each step is a function `step_NAME`,
# which runs in a process and a scratch directory of its own. RUNNER is the program that has sourced
# this file.

SKIP=77 # The status of a step that cannot run on this machine.
STEPS=() SELECTED=() MODE=run
declare -A GROUP TIER BUDGET KIND NEEDS SHOWS AFTER

# The arguments are the name, the tier (see tiers.sh), the budget in seconds, the kind (see
# queue.sh), what the step needs (see `is_available`) or `-`, and what it shows.
step() {
    local file=${BASH_SOURCE[1]##*/}
    STEPS+=("$1")
    GROUP[$1]=${file%.sh} TIER[$1]=$2 BUDGET[$1]=$3 KIND[$1]=$4 NEEDS[$1]=${5#-} SHOWS[$1]=$6
}

# Makes a step wait for those of its prerequisites that are part of the run. If one of them fails,
# the step does not run.
after() { # step, prerequisites
    AFTER[$1]+=" ${*:2}"
}

parse_arguments() {
    local argument
    for argument in "$@"; do
        case $argument in
            --long) export THALWEG_LONG=1 THALWEG_TIER=long ;;
            --quick | --ci) export THALWEG_TIER=${argument#--} ;;
            --list | --plan | --child) MODE=${argument#--} ;;
            -h | --help) sed -n '2,/^set /s/^# \?//p' "$RUNNER" && exit ;;
            -*) refuse "unknown option $argument; see tests/run --help" ;;
            *) SELECTED+=("$argument") ;;
        esac
    done
}

refuse() { # why
    echo "$1" >&2
    exit 2
}

is_among() { [[ " ${*:2} " == *" $1 "* ]]; } # word, words

main() {
    trap 'exit 130' INT TERM
    if [ "$MODE" = child ]; then
        run_child "${SELECTED[0]}"
        return
    fi
    check_steps
    divide_rotating_steps
    case $MODE in
        list) list_steps ;;
        plan) select_steps && print_plan ;;
        run) select_steps && run_queue && report && remember_passed_commit ;;
    esac
}

check_steps() {
    local name
    for name in "${STEPS[@]}"; do
        is_among "${TIER[$name]}" "${TIERS[@]}" || refuse "$name: unknown tier ${TIER[$name]}"
        [ -n "${PHASE[${KIND[$name]}]:-}" ] || refuse "$name: unknown kind ${KIND[$name]}"
        declare -F "step_$name" >/dev/null || refuse "$name: there is no function step_$name"
    done
    # shellcheck disable=SC2048 # several words
    for name in "${!AFTER[@]}" ${AFTER[*]} ${RULE_STEPS[*]}; do
        is_among "$name" "${STEPS[@]}" || refuse "tests/steps refers to the unknown step $name"
    done
    for name in "${SELECTED[@]}"; do
        is_among "$name" "${STEPS[@]}" "${GROUP[@]}" ||
            refuse "no step or group is named $name; see tests/run --list"
    done
}

# Runs a step, and returns its status. The caller gives it a shell of its own, so that `times`
# counts no other step.
run_step() {
    local directory=$RUN/$1 niceness=0 followed=/dev/null pid status
    local log=$directory/log
    [ "${KIND[$1]}" != idle ] || niceness=19
    ! has_live_output "$1" || followed=$log
    # A background job ignores SIGINT, and so would the programs that tests interrupt.
    STEP_DIRECTORY=$directory nice -n $niceness env --default-signal=INT,QUIT \
        "$RUNNER" --child "$1" </dev/null >>"$log" 2>&1 &
    pid=$!
    if ! timeout --foreground "$STEP_SECONDS" tail -n +1 -s 0.1 --pid=$pid -f "$followed"; then
        echo "stopped after $STEP_SECONDS s" >>"$log"
        kill "$pid"
        stop_descendants "$pid"
    fi
    wait "$pid"
    status=$?
    times >"$directory/times"
    rm -rf --one-file-system "$directory/scratch"
    return "$status"
}

run_child() { # step
    local need
    SCRATCH=$STEP_DIRECTORY/scratch
    mkdir "$SCRATCH" || return
    trap 'stop_descendants $$' EXIT
    for need in ${NEEDS[$1]//,/ }; do
        is_available "$need" && continue
        # Root can install everything, so a missing program is a failure.
        is_root || skip "needs $need" || return
        echo "missing: $need; run tests/run setup"
        return 1
    done
    "step_$1"
}

skip() { # why a step, or a part of it, does not run
    echo "SKIPPED: $1" >&2
    echo "$1" >>"$STEP_DIRECTORY/skipped"
    return $SKIP
}

# SIGTERM comes first, so that the power rig can remove its mounts and loop devices.
stop_descendants() { # process
    local pids tries
    mapfile -t pids < <(descendants "$1")
    kill "${pids[@]}"
    for ((tries = 0; tries < 100; tries++)); do
        kill -0 "${pids[@]}" || return 0
        sleep 0.05
    done
    kill -9 "${pids[@]}"
} 2>/dev/null

descendants() { # process
    cat /proc/[0-9]*/status | awk -v top="$1" '
        $1 == "Pid:" { pid = $2 }
        $1 == "PPid:" { children[$2] = children[$2] " " pid }
        function list(parent, each, count, i) {
            count = split(children[parent], each)
            for (i = 1; i <= count; i++) { print each[i]; list(each[i]) }
        }
        END { list(top) }'
}
