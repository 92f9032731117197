# shellcheck shell=bash
# Runs the selected steps from one queue. Of the steps that may start, the one with the largest
# budget goes first, so that the run does not end with one long step. A step waits for its
# prerequisites (see `after`), for all steps of earlier phases, and for what its kind demands:
#
#   phase  kind
#   1      install  one at a time, beside a build
#   1      build    one at a time; if it fails, no later phase runs
#   2      alone    beside no other step of normal priority: a busy machine could fail these
#   2      shared   JOBS at a time: these mostly wait for brokers and clients
#   2      idle     at the lowest priority: these only compute. They run one at a time until the
#                   `alone` and `shared` steps have ended, and then two at a time
#   3      last     with the machine to itself
#
# So a real broker never competes with a build of normal priority.

declare -A PHASE=([install]=1 [build]=1 [alone]=2 [shared]=2 [idle]=2 [last]=3)
declare -A RUNNING UNFINISHED # the numbers of steps, by kind
declare -A PROCESS=()         # of each running step
declare -A STARTED_AT
declare -A OUTCOME=()         # of each ended step: passed, SKIPPED or FAILED
declare -A FAILURE            # why a step has failed
QUEUE=() FAILED_BUILD=

fill_queue() {
    local name
    mapfile -t QUEUE < <(
        for name in "${STEPS[@]}"; do
            ! is_selected "$name" || echo "${PHASE[${KIND[$name]}]} ${BUDGET[$name]} $name"
        done | sort -s -k 1,1n -k 2,2nr | cut -d ' ' -f 3
    )
}

run_queue() {
    local name
    RUN=$(mktemp -d "${TMPDIR:-/tmp}/thalweg-tests.XXXXXX") || return
    trap 'stop_descendants $$; rm -rf --one-file-system "$RUN"' EXIT
    fill_queue
    for name in "${!PHASE[@]}"; do
        RUNNING[$name]=0
        UNFINISHED[$name]=0
    done
    for name in "${QUEUE[@]}"; do
        ((UNFINISHED[${KIND[$name]}] += 1))
    done
    while true; do
        take_next_step && continue
        [ ${#PROCESS[@]} != 0 ] || break
        await_any_step
    done
    for name in "${QUEUE[@]}"; do
        has_ended "$name" || end_step "$name" FAILED 'not run: it can never start'
    done
}

has_ended() { [ -n "${OUTCOME[$1]:-}" ]; }

# Starts one step, or fails it because of a prerequisite. Returns false if all steps must wait.
take_next_step() {
    local name failed
    for name in "${QUEUE[@]}"; do
        may_start "$name" || continue
        if failed=$(failed_prerequisite "$name"); then
            end_step "$name" FAILED "not run: $failed failed"
        else
            start_step "$name"
        fi
        return 0
    done
    return 1
}

may_start() { # step
    local kind=${KIND[$1]} other
    ! has_ended "$1" && [ -z "${PROCESS[$1]:-}" ] || return 1
    for other in "${!PHASE[@]}"; do
        ((PHASE[$other] >= PHASE[$kind] || UNFINISHED[$other] == 0)) || return 1
    done
    for other in ${AFTER[$1]:-}; do
        ! is_selected "$other" || has_ended "$other" || return 1
    done
    case $kind in
        install | build | last) ((RUNNING[$kind] == 0)) ;;
        alone) ((RUNNING[alone] + RUNNING[shared] == 0)) ;;
        shared) ((RUNNING[alone] == 0 && RUNNING[shared] < JOBS)) ;;
        idle) ((RUNNING[idle] < (UNFINISHED[alone] + UNFINISHED[shared] > 0 ? 1 : 2))) ;;
    esac
}

failed_prerequisite() { # step
    local name names=${AFTER[$1]:-}
    # After a failed build, tests would run the programs that an earlier run has left.
    [ "${PHASE[${KIND[$1]}]}" = 1 ] || names+=" $FAILED_BUILD"
    for name in $names; do
        [ "${OUTCOME[$name]:-}" = FAILED ] || continue
        echo "$name"
        return 0
    done
    return 1
}

start_step() {
    mkdir "$RUN/$1" && : >"$RUN/$1/log"
    print_progress "started $1: ${SHOWS[$1]}"
    STARTED_AT[$1]=$SECONDS
    run_step "$1" &
    PROCESS[$1]=$!
    ((RUNNING[${KIND[$1]}] += 1))
}

await_any_step() {
    local name
    while true; do
        for name in "${!PROCESS[@]}"; do
            kill -0 "${PROCESS[$name]}" 2>/dev/null && continue
            collect_step "$name"
            return
        done
        print_running_steps_if_due
        sleep 0.2
    done
}

collect_step() { # a step whose process has ended
    local status
    wait "${PROCESS[$1]}"
    status=$?
    unset "PROCESS[$1]"
    ((RUNNING[${KIND[$1]}] -= 1))
    record_times "$1"
    has_live_output "$1" || print_output "$1"
    if [ "$status" = 0 ]; then
        end_step "$1" passed
    elif [ "$status" = "$SKIP" ] && [ -f "$RUN/$1/skipped" ]; then
        end_step "$1" SKIPPED
    else
        end_step "$1" FAILED "status $status"
    fi
}

end_step() { # step, outcome, why it has failed
    OUTCOME[$1]=$2
    FAILURE[$1]=${3:-}
    ((UNFINISHED[${KIND[$1]}] -= 1))
    [ "${KIND[$1]} $2" != 'build FAILED' ] || FAILED_BUILD=${FAILED_BUILD:-$1}
    print_progress "$2 $1: ${WALL[$1]:-0} s, ${CPU[$1]:-0} s of CPU${3:+ ($3)}"
}
