# shellcheck shell=bash
# Schedules the steps and reports their outcomes. Each step is a function `step_NAME`, which runs
# in a process and a scratch directory of its own. Its lane says when:
#
#   first    one at a time, before all others
#   second   two at a time, so that downloads do not delay the build
#   third    one at a time: these use what the first two lanes have built
#   idle     one at a time at the lowest priority, beside the next two lanes: these only compute
#   alone    one at a time: a busy machine could fail these
#   shared   JOBS at a time: these mostly wait for brokers and clients
#   last     one at a time, after all others: these use what an idle step has built

SKIP=77 # The status of a step that cannot run on this machine.
STEPS=() SELECTED=() MODE=run
declare -A GROUP TIER BUDGET LANE NEEDS SHOWS

# The arguments are the name, the tier (see tiers.sh), the budget in seconds, the lane, what the
# step needs (see `is_available`) or `-`, and what it shows.
step() {
    local file=${BASH_SOURCE[1]##*/}
    STEPS+=("$1")
    GROUP[$1]=${file%.sh} TIER[$1]=$2 BUDGET[$1]=$3 LANE[$1]=$4 NEEDS[$1]=${5#-} SHOWS[$1]=$6
}

parse_arguments() {
    local argument
    for argument in "$@"; do
        case $argument in
            --long) export THALWEG_LONG=1 THALWEG_TIER=long ;;
            --quick | --ci) export THALWEG_TIER=${argument#--} ;;
            --list) MODE=list ;;
            --child) MODE=child ;;
            -h | --help) sed -n '2,/^set /s/^# \?//p' tests/run && exit ;;
            -*) echo "unknown option $argument; see tests/run --help" && exit 2 ;;
            *) SELECTED+=("$argument") ;;
        esac
    done
}

main() {
    local name
    for name in "${SELECTED[@]}"; do
        [[ " ${STEPS[*]} ${GROUP[*]} " == *" $name "* ]] && continue
        echo "no step or group is named $name; see tests/run --list"
        exit 2
    done
    trap 'exit 130' INT TERM
    [ "$MODE" = child ] || select_steps
    case $MODE in
        list) list_steps ;;
        child) run_child "${SELECTED[0]}" ;;
        run) run_lanes && report ;;
    esac
}

list_steps() {
    local name
    printf '%-11s %-18s %-11s %7s\n' group step tier budget
    for name in "${STEPS[@]}"; do
        printf '%-11s %-18s %-11s %6ss  %s\n' "${GROUP[$name]}" "$name" \
            "${TIER[$name]} ${PART[$name]:-}" "${BUDGET[$name]}" "${SHOWS[$name]}"
    done
}

run_lanes() {
    local idle workers=() i
    RUN=$(mktemp -d "${TMPDIR:-/tmp}/thalweg-tests.XXXXXX") || return
    trap 'stop_descendants $$; rm -rf --one-file-system "$RUN"' EXIT
    run_lane first
    run_lane second &
    run_lane second
    wait
    run_lane third
    run_lane idle &
    idle=$!
    run_lane alone
    for ((i = 0; i < JOBS; i++)); do
        run_lane shared &
        workers+=($!)
    done
    wait "$idle" "${workers[@]}"
    run_lane last
    return 0
}

# Of several workers in one lane, the one that creates a step's directory runs the step.
run_lane() {
    local name
    for name in "${STEPS[@]}"; do
        if [ "${LANE[$name]}" = "$1" ] && is_selected "$name" && mkdir "$RUN/$name" 2>/dev/null; then
            run_step "$name"
        fi
    done
}

run_step() {
    local directory=$RUN/$1 started=$SECONDS niceness=0 followed=/dev/null pid status
    local log=$directory/log
    printf '\n=== %s: %s\n' "$1" "${SHOWS[$1]}" >"$log"
    # Steps that run side by side print their output when they end.
    case ${LANE[$1]} in
        idle) niceness=19 ;;
        second | shared) ;;
        *) followed=$log ;;
    esac
    # A background job ignores SIGINT, and so would the programs that tests interrupt.
    STEP_DIRECTORY=$directory nice -n $niceness env --default-signal=INT,QUIT \
        tests/run --child "$1" </dev/null >>"$log" 2>&1 &
    pid=$!
    if ! timeout --foreground "$STEP_SECONDS" tail -n +1 -s 0.1 --pid=$pid -f "$followed"; then
        echo "stopped after $STEP_SECONDS s" >>"$log"
        kill "$pid"
        stop_descendants "$pid"
    fi
    wait "$pid"
    status=$?
    [ "$followed" = "$log" ] || flock "$RUN" cat "$log"
    echo "$status $((SECONDS - started))" >"$directory/outcome"
    rm -rf --one-file-system "$directory/scratch"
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

report() {
    local name status seconds why passed=0 skipped=0 failed=() times=() late=
    printf '\n=== %s s in all; user and system time of the steps: ' "$SECONDS"
    times >"$RUN/times" && tail -n 1 "$RUN/times"
    for name in "${STEPS[@]}"; do
        is_selected "$name" || continue
        read -r status seconds <"$RUN/$name/outcome" || { status=unknown seconds=0; }
        times+=("$seconds $name")
        [ -n "${THALWEG_LONG:-}" ] || [ "$seconds" -le "${BUDGET[$name]}" ] || late+=" $name"
        if [ "$status" = 0 ]; then
            passed=$((passed + 1))
            report_row passed "$name" "$seconds" "${SHOWS[$name]}"
        elif [ "$status" != $SKIP ] || [ ! -f "$RUN/$name/skipped" ]; then
            failed+=("$name")
            report_row FAILED "$name" "$seconds" "${SHOWS[$name]} (status $status)"
        fi
        [ ! -f "$RUN/$name/skipped" ] || while read -r why; do
            skipped=$((skipped + 1))
            report_row SKIPPED "$name" 0 "$why"
        done <"$RUN/$name/skipped"
    done
    for name in "${failed[@]}"; do
        printf '\n--- %s ended with:\n' "$name"
        # Broker logs and stack frames would push the error message out of these lines.
        grep -avE '^(\| | +[0-9]+: | +at )' "$RUN/$name/log" | tail -n 15
        # Cargo goes on with other programs after a failed test, so its panic can be far back.
        grep -a -A 3 ' panicked at ' "$RUN/$name/log" | cut -c 1-300 | tail -n 15
    done
    printf 'seconds:%s\n' "$(printf '%s\n' "${times[@]}" | sort -rn |
        awk '$1 > 9 { printf " %s %s", $2, $1 }')"
    # A busy or slow machine must not fail a run, so a budget is only reported.
    [ -z "$late" ] || echo "over budget:$late"
    echo "$passed passed, ${#failed[@]} failed, $skipped skipped"
    [ ${#failed[@]} = 0 ] && [ "$passed" -gt 0 ]
}

report_row() { # outcome, step, seconds, text
    printf '%-8s %-18s %5ss of %4ss  %s\n' "$1" "$2" "$3" "${BUDGET[$2]}" "$4"
}
