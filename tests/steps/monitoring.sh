# shellcheck shell=bash
# The dashboard and the alert rules, in promtool and in a real Prometheus.

step prometheus rotating 120 shared openssl,python,prometheus 'scraped figures are right, and alerts fire'

step_prometheus() {
    local script private=()
    # The test mounts a file system, which then ends with it.
    is_root && private=(unshare --mount)
    for script in alert_rules dashboard prometheus; do
        PATH=$PROMETHEUS:$PATH timeout -k 9 300 "${private[@]}" "$CACHE/venv/bin/python" -B \
            "tests/nodes/$script.py" "$TARGET/tests/thalweg" "$SCRATCH" && continue
        [ $script != prometheus ] || log_ends "$SCRATCH"/*.log
        return 1
    done
}
