# shellcheck shell=bash
# Selects the steps of a run. Each tier includes the ones before it:
#
#   quick     `--quick`
#   default   what a newcomer runs: it needs no root and no JVM
#   ci        `--ci`
#   rotating  `--ci` runs one part of these, which the commit selects, or ROTATING_PART
#   long      `--long`, which also runs all steps at their full sizes
#
# A step's budget is the time that it may take at its default size, beside the steps of its lane,
# on two cores and with empty caches.

TIERS=(quick default ci rotating long)
PART_SECONDS=480 # the budget of one rotating part
declare -A PART IS_SELECTED

is_selected() { [ -n "${IS_SELECTED[$1]:-}" ]; }

includes_tier() { # returns whether this run includes all steps of a tier
    local tier wanted=${THALWEG_TIER:-default}
    for tier in "${TIERS[@]}"; do
        [ "$tier" != "$1" ] || return 0
        [ "$tier" != "$wanted" ] || return 1
    done
}

select_steps() {
    local name commits part=
    divide_rotating_steps
    if [ "${THALWEG_TIER:-}" = ci ] && [ ${#SELECTED[@]} = 0 ]; then
        commits=$(git rev-list --count HEAD 2>/dev/null) || commits=0
        part=${ROTATING_PART:-$((commits % PARTS + 1))}
        echo "rotating part $part of $PARTS"
    fi
    for name in "${STEPS[@]}"; do
        if [ ${#SELECTED[@]} != 0 ]; then
            [[ " ${SELECTED[*]} " =~ \ ($name|${GROUP[$name]})\  ]] || continue
        elif ! includes_tier "${TIER[$name]}"; then
            [ "${PART[$name]:-none}" = "$part" ] || continue
            ! needs_release "$name" || IS_SELECTED[build_release]=1
        fi
        IS_SELECTED[$name]=1
    done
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
