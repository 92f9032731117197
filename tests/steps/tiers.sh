# shellcheck shell=bash
# Selects the steps of a run. Each tier includes the ones before it:
#
#   quick     `--quick`
#   default   what a newcomer runs: it needs no root and no JVM
#   ci        `--ci`
#   rotating  `--ci` runs one part of these, which the commit selects, or ROTATING_PART; and those
#             that cover the changed paths (see changes.sh)
#   long      `--long`, which also runs all steps at their full sizes
#
# A step's budget is the time that it may take at its default size, beside other steps, on two
# cores and with empty caches.

TIERS=(quick default ci rotating long)
PART_SECONDS=480 # the budget of one rotating part
declare -A PART
declare -A REASON # why each selected step runs

is_selected() { [ -n "${REASON[$1]:-}" ]; }

includes_tier() { # returns whether this run includes all steps of a tier
    local tier wanted=${THALWEG_TIER:-default}
    for tier in "${TIERS[@]}"; do
        [ "$tier" != "$1" ] || return 0
        [ "$tier" != "$wanted" ] || return 1
    done
}

select_steps() {
    local name
    for name in "${STEPS[@]}"; do
        if [ ${#SELECTED[@]} = 0 ]; then
            ! includes_tier "${TIER[$name]}" || REASON[$name]="tier ${TIER[$name]}"
        elif is_among "$name" "${SELECTED[@]}" || is_among "${GROUP[$name]}" "${SELECTED[@]}"; then
            REASON[$name]=named
        fi
    done
    if is_ci_run; then
        select_rotating_part
        select_by_changes
    fi
    return 0
}

is_ci_run() { [ "${THALWEG_TIER:-}" = ci ] && [ ${#SELECTED[@]} = 0 ]; }

select_rotating_part() {
    local name commits part
    commits=$(git rev-list --count HEAD 2>/dev/null) || commits=0
    part=${ROTATING_PART:-$((commits % PARTS + 1))}
    is_among "$part" 0 "${PART[@]}" || refuse "ROTATING_PART must be 1 to $PARTS, or 0 for none"
    echo "rotating part $part of $PARTS"
    for name in "${STEPS[@]}"; do
        [ "${PART[$name]:-}" != "$part" ] || select_rotating_step "$name" "part $part"
    done
}

select_rotating_step() { # step, why
    REASON[$1]=$2
    ! needs_release "$1" || REASON[build_release]="for $1"
}

needs_release() { [[ ,${NEEDS[$1]}, == *,release,* ]]; }

# Puts each rotating step into the first part that has room for it. The steps that need the release
# build share no part with others, so that few parts wait for that build.
divide_rotating_steps() {
    local name part kind used=() kinds=()
    for name in "${STEPS[@]}"; do
        [ "${TIER[$name]}" = rotating ] || continue
        if needs_release "$name"; then kind=release; else kind=plain; fi
        for ((part = 0; part < ${#used[@]}; part++)); do
            [ "${kinds[part]}" = "$kind" ] && ((used[part] + ${BUDGET[$name]} <= PART_SECONDS)) && break
        done
        used[part]=$((${used[part]:-0} + ${BUDGET[$name]})) kinds[part]=$kind PART[$name]=$((part + 1))
    done
    PARTS=${#used[@]}
}
