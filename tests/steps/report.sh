# shellcheck shell=bash
# Prints the steps, the progress of a run and its report. All output is whole lines without control
# codes, so that a log file shows the same as a terminal.

declare -A WALL CPU # the seconds of each step that has run
PROGRESS_AT=0

list_steps() {
    local name
    printf '%-11s %-18s %-11s %7s\n' group step tier budget
    for name in "${STEPS[@]}"; do
        printf '%-11s %-18s %-11s %6ss  %s\n' "${GROUP[$name]}" "$name" \
            "${TIER[$name]} ${PART[$name]:-}" "${BUDGET[$name]}" "${SHOWS[$name]}"
    done
}

print_plan() {
    local name
    fill_queue
    printf '%-18s %-7s %7s  %-36s %s\n' step kind budget needs reason
    for name in "${QUEUE[@]}"; do
        printf '%-18s %-7s %6ss  %-36s %s\n' "$name" "${KIND[$name]}" "${BUDGET[$name]}" \
            "${NEEDS[$name]:--}" "${REASON[$name]}"
    done
}

print_progress() { # text
    PROGRESS_AT=$SECONDS
    printf '[%d:%02d %d/%d] %s\n' $((SECONDS / 60)) $((SECONDS % 60)) ${#OUTCOME[@]} ${#QUEUE[@]} "$1"
}

print_running_steps_if_due() {
    local name text=
    ((SECONDS - PROGRESS_AT >= PROGRESS_SECONDS)) || return 0
    for name in "${!PROCESS[@]}"; do
        text+="${text:+, }$name ($((SECONDS - ${STARTED_AT[$name]})) s)"
    done
    print_progress "running $text"
}

# At most one such step runs at a time. The output of the others is printed when they end.
has_live_output() { [ ${#QUEUE[@]} = 1 ] || is_among "${KIND[$1]}" build alone last; }

print_output() { # step
    [ -s "$RUN/$1/log" ] || return 0
    # `cat` copies between files without locking the offset, and could overwrite live output.
    printf '=== the output of %s:\n' "$1"
    grep -a '' "$RUN/$1/log"
}

# CPU time is the user and system time of all processes that their parents have waited for.
record_times() { # step
    WALL[$1]=$((SECONDS - STARTED_AT[$1]))
    CPU[$1]=$(tr 'ms,' '  .' <"$RUN/$1/times" |
        LC_ALL=C awk 'END { printf "%.0f", 60 * ($1 + $3) + $2 + $4 }')
}

# Returns whether the run has passed.
report() {
    local name why passed=0 skipped=0 failed=() cpu=0 late=
    printf '\n%-8s %-18s %6s %6s %6s\n' outcome step wall CPU budget
    for name in "${STEPS[@]}"; do
        is_selected "$name" || continue
        cpu=$((cpu + ${CPU[$name]:-0}))
        [ "${WALL[$name]:-0}" -le "${BUDGET[$name]}" ] || late+=" $name"
        if [ "${OUTCOME[$name]}" = passed ]; then
            passed=$((passed + 1))
            report_row passed "$name" "${SHOWS[$name]}"
        elif [ "${OUTCOME[$name]}" = FAILED ]; then
            failed+=("$name")
            report_row FAILED "$name" "${SHOWS[$name]} (${FAILURE[$name]})"
        fi
        [ ! -f "$RUN/$name/skipped" ] || while read -r why; do
            skipped=$((skipped + 1))
            report_row SKIPPED "$name" "$why"
        done <"$RUN/$name/skipped"
    done
    for name in "${failed[@]}"; do
        report_failure "$name"
    done
    printf '\n%s s in all, and %s s of CPU\n' "$SECONDS" "$cpu"
    # A busy or slow machine must not fail a run, so a budget is only reported.
    [ -z "$late" ] || [ -n "${THALWEG_LONG:-}" ] || echo "over budget:$late"
    print_left_out
    echo "$passed passed, ${#failed[@]} failed, $skipped skipped"
    [ ${#failed[@]} = 0 ] && [ "$passed" -gt 0 ]
}

report_row() { # outcome, step, text
    printf '%-8s %-18s %5ss %5ss %5ss  %s\n' "$1" "$2" "${WALL[$2]:-0}" "${CPU[$2]:-0}" \
        "${BUDGET[$2]}" "$3"
}

report_failure() { # step
    local log=$RUN/$1/log
    [ -f "$log" ] || return 0
    printf '\n--- %s ended with:\n' "$1"
    # Broker logs and stack frames would push the error message out of these lines.
    grep -avE '^(\| | +[0-9]+: | +at )' "$log" | tail -n 15
    # Cargo goes on with other programs after a failed test, so its panic can be far back.
    grep -a -A 3 ' panicked at ' "$log" | cut -c 1-300 | tail -n 15
}
