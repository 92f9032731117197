# shellcheck shell=bash
# Formatters and linters, and the library's compatibility with the last release.

step format       idle fast -          'cargo fmt would change nothing'
step python_lint  idle fast python     'ruff accepts the newer Python files'
step shell_lint   idle fast shellcheck 'shellcheck accepts the newer shell scripts'
step go_lint      idle fast go         'go vet accepts the newer Go programs'
step js_lint      idle fast eslint     'eslint accepts the newer JavaScript files'
step js_types     idle fast browser_tools "tsc accepts the console's pages"
step lints        idle fast -          'clippy has no warnings'
step released_api idle fast -          "the last release's loadgen compiles against the library"

# These checks have their own target directory, because cargo locks it while they run.
CHECKED=(--locked -q --workspace --target-dir "$TARGET/lint"
    --config 'profile.dev.package."*".opt-level=0')

step_format() {
    cargo fmt --all --check && cargo fmt --manifest-path tests/rdkafka/Cargo.toml --check
}

step_python_lint() {
    "$CACHE/venv/bin/ruff" check --no-cache --line-length 100 tests/deploy \
        tests/nodes/{alert_rules,kept_cluster,loadgen,loopback,prometheus,relay,relayed,storm}.py \
        tests/nodes/{beside_moves,beside_release,elastic,http_api,resizing,upgraded}.py \
        tests/nodes/{members,moves,racks}.py tests/nodes/secured*.py tests/clients/security.py
}

step_shell_lint() {
    shellcheck --external-sources --check-sourced tests/run .ci/run tuning/packages/debian/preinst
}

step_go_lint() { (cd tests/clients/go && go_tool vet ./security ./reader); }

step_js_lint() {
    run_eslint tests/clients/kafkajs tests/clients/kafkajs/{eslint.config,security}.js &&
        run_eslint tests/browser tests/browser src/console/web
}

run_eslint() { # the folder of its config, and what to check
    NODE_PATH=$CACHE/eslint/node_modules "$CACHE/eslint/node_modules/.bin/eslint" \
        --config "$1/eslint.config.js" "${@:2}"
}

step_js_types() { "$CACHE/browser/node_modules/.bin/tsc" --project tests/browser; }

step_lints() { cargo clippy "${CHECKED[@]}" --all-targets -- -D warnings; }

# Checks a copy of this tree in which loadgen has its released source.
step_released_api() {
    released_commit >/dev/null || return
    cp -r Cargo.toml Cargo.lock src tests benches loadgen tuning "$SCRATCH" &&
        rm -r "$SCRATCH/loadgen/src" &&
        git archive "$RELEASED" loadgen/src | tar -xm -C "$SCRATCH" &&
        sed -i '1i #![allow(deprecated)]' "$SCRATCH/loadgen/src/main.rs" || return 1
    # With a test among the targets, the dependencies are those that clippy has already checked.
    cargo check "${CHECKED[@]}" --manifest-path "$SCRATCH/Cargo.toml" --bin loadgen --test tidy
}
