# shellcheck shell=bash
# Adds to a run of CI the rotating steps that cover the changed paths; paths.sh has the rules.
#
# CI has a new clone, and is not told which commits are new. So the base of the change is the first
# of these that exists. Without any, all paths count as changed.
#
#   1. the commit CHANGED_SINCE
#   2. the last commit that passed `--ci` with this cache, if HEAD descends from it
#   3. the newest commit that is RECENT_HOURS older than HEAD

RECENT_HOURS=12
RULE_PATHS=() RULE_STEPS=() LEFT_OUT=()
TESTED_COMMIT= # HEAD at the start of the run, if no file differs from it

on_change() { # git pathspecs in one word, and the steps that cover them
    RULE_PATHS+=("$1")
    RULE_STEPS+=("${*:2}")
}

select_by_changes() {
    local base rule path name wanted=()
    local -A cause
    base=$(base_of_change) || exit
    echo "changes since ${base:-an unknown commit: all paths count as changed}"
    ! git diff --quiet HEAD -- 2>/dev/null || TESTED_COMMIT=$(git rev-parse HEAD)
    for rule in "${!RULE_PATHS[@]}"; do
        path=$(changed_path "$base" "${RULE_PATHS[rule]}") || continue
        for name in ${RULE_STEPS[rule]}; do
            if ! is_selected "$name" && [ -z "${cause[$name]:-}" ]; then
                cause[$name]=$path
                wanted+=("$name")
            fi
        done
    done
    for name in $(affordable_steps "${wanted[@]}"); do
        select_rotating_step "$name" "change of ${cause[$name]}"
    done
    for name in "${wanted[@]}"; do
        is_selected "$name" || LEFT_OUT+=("$name")
    done
    print_left_out
}

base_of_change() {
    local passed seconds
    if [ -n "${CHANGED_SINCE:-}" ]; then
        git rev-parse -q --verify "$CHANGED_SINCE^{commit}" ||
            refuse "CHANGED_SINCE is not a commit: $CHANGED_SINCE"
    elif { read -r passed <"$CACHE/ci-passed" && git merge-base --is-ancestor "$passed" HEAD; } \
        2>/dev/null; then
        echo "$passed"
    elif seconds=$(git log -1 --format=%ct 2>/dev/null); then
        git rev-list -1 --first-parent --min-age=$((seconds - RECENT_HOURS * 3600)) HEAD
    fi
    return 0
}

# Prints the first of the paths that differs from the base, or that git cannot compare with it.
changed_path() { # base, pathspecs in one word
    local path paths
    read -r -a paths <<<"$2"
    for path in "${paths[@]}"; do
        [ -n "$1" ] && git diff --quiet "$1" -- "$path" && continue
        echo "$path"
        return 0
    done
    return 1
}

# Prints the steps that fit into CHANGED_SECONDS, preferring earlier ones. The release build takes
# longer than all of them together, so a wide change does not add it.
affordable_steps() { # steps
    local name total=0 left=$CHANGED_SECONDS
    for name in "$@"; do
        total=$((total + ${BUDGET[$name]}))
    done
    for name in "$@"; do
        ((${BUDGET[$name]} <= left)) || continue
        if ((total > WIDE_SECONDS)) && needs_release "$name" && ! is_selected build_release; then
            continue
        fi
        left=$((left - ${BUDGET[$name]}))
        echo "$name"
    done
}

print_left_out() {
    [ ${#LEFT_OUT[@]} = 0 ] || echo "changed, but left out for lack of time: ${LEFT_OUT[*]}"
}

# A run with CHANGED_SINCE may have ignored some changes, so it does not move the base.
remember_passed_commit() {
    if [ -n "$TESTED_COMMIT" ] && [ -z "${CHANGED_SINCE:-}" ]; then
        mkdir -p "$CACHE" && echo "$TESTED_COMMIT" >"$CACHE/ci-passed"
    fi
    return 0
}
