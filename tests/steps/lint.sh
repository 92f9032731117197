# shellcheck shell=bash
# Formatters and linters.

step format       quick  30 idle - 'cargo fmt would change nothing'
step python_lint  ci     30 idle python 'ruff and mypy accept the newer Python files'
step shell_lint   ci     20 idle shellcheck 'shellcheck accepts the newer shell scripts'
step go_lint      ci     30 idle go 'go vet accepts the newer Go programs'
step js_lint      ci     20 idle eslint 'eslint accepts the newer JavaScript files'
step js_types     ci     20 idle browser_tools "tsc accepts the console's pages"
step lints        ci    420 idle - 'clippy has no warnings'

# These checks have their own target directory, because cargo locks it while they run.
LINT_OPTIONS=(--locked --target-dir "$TARGET/lint" --config profile.dev.debug=false)
CHECKED=("${LINT_OPTIONS[@]}" --workspace)

step_format() {
    cargo fmt --all --check && cargo fmt --manifest-path tests/rdkafka/Cargo.toml --check &&
        cargo fmt --manifest-path tests/loom/Cargo.toml --check
}

STRICT_PYTHON=(tests/clients/stamped_writer.py tests/nodes/harness tests/runner
    tests/nodes/{dead_node,mixed_calls,run_faults,upgrade_refused}.py tests/clients/test_failover.py
    tests/clients/pipeline.py tests/nodes/slow_{clients,pipelines}.py tests/nodes/kept_metadata.py
    loadgen/cross_check_pipeline.py benches/tail_causes.py tests/nodes/leader_changes.py)
# The modules that these import have no annotations.
TYPED_PYTHON=(tests/nodes/{benchmarker,beside_mirror,feature_times,kafka_nodes}.py tests/nodes/mirror_*.py
    tests/engine/*.py tests/nodes/tiered_*.py tests/nodes/sick_*.py tests/nodes/soak*.py
    tests/nodes/{console_node,disk_retention,formats,metrics_pipeline}.py
    tests/deploy/{api_server,kubelet,kubernetes,stateful_set,volumes}.py tests/deploy/helm*.py)

step_python_lint() {
    "$CACHE/venv/bin/ruff" check --no-cache --target-version py315 --line-length 100 tests/deploy \
        tests/nodes/{alert_rules,kept_cluster,loadgen,prometheus,relay,relayed,storm}.py \
        tests/nodes/{beside_moves,beside_release,elastic,http_api,resizing,upgraded}.py \
        tests/nodes/{frozen,last_copy,members,moves,racks,scattered}.py tests/nodes/secured*.py \
        tests/nodes/{dashboard,many_shards,stalled_core}.py tests/clients/security.py \
        tests/nodes/{differential_restarts,kept_guards,ordinary_week}.py \
        tests/nodes/{cross_check,own_workload,slow_broker}.py \
        tests/clients/{apicurio,decoding,mixed,random_schemas}.py tests/nodes/upgraded_clients.py \
        tests/nodes/{kept_sorted,memory_cap,memory_replay,memory_state,raw_client,small_volume}.py \
        tests/clients/late_heartbeats.py tests/engine/drivers "${STRICT_PYTHON[@]}" "${TYPED_PYTHON[@]}" &&
        "$CACHE/venv/bin/mypy" --strict --cache-dir /dev/null "${STRICT_PYTHON[@]}" &&
        "$CACHE/venv/bin/mypy" --strict --cache-dir /dev/null --allow-untyped-calls \
            --implicit-reexport --follow-imports silent "${TYPED_PYTHON[@]}"
}

step_shell_lint() {
    shellcheck --external-sources --check-sourced tests/replay tests/steps/rustc-wrapper \
        tests/run .ci/run tests/runner/fake_run tuning/helm/files/{health,start}.sh \
        tuning/packages/debian/preinst tuning/packages/{profile-guided,release} \
        tests/installed/{package,release}.sh benches/beside-reclaiming \
        tuning/packages/build tuning/packages/debian/{postinst,postrm,prerm}
}

step_go_lint() {
    (cd tests/clients/go && go_tool vet ./security ./reader ./mixed ./fixed_rate ./failover \
        ./pipeline) || return 1
    # To vet this one file, Go would compile the whole Collector.
    ! "$(go_tool env GOROOT)/bin/gofmt" -d tests/clients/collector tests/engine/drivers | grep .
}

step_js_lint() {
    run_eslint tests/clients/kafkajs tests/clients/kafkajs/{eslint.config,security}.js \
        tests/clients/platformatic tests/engine/drivers &&
        run_eslint tests/browser tests/browser src/console/web
}

run_eslint() { # the folder of its config, and what to check
    NODE_PATH=$ESLINT/node_modules "$ESLINT/node_modules/.bin/eslint" \
        --config "$1/eslint.config.js" "${@:2}"
}

step_js_types() { "$CACHE/browser/node_modules/.bin/tsc" --project tests/browser; }

step_lints() { cargo clippy "${CHECKED[@]}" --all-targets -- -D warnings && check_programs; }

# Most runs make no release build, so only this shows that the code compiles without the tests' hooks.
check_programs() { cargo clippy "${LINT_OPTIONS[@]}" -p thalweg -p loadgen -- -D warnings; }
