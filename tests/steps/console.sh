# shellcheck shell=bash
# The web console in a browser, and its HTTP API.

step console  ci       180 shared chromium,browser_tools,kafkajs 'each page shows what commands report'
step http_api rotating  60 shared curl,python,release "the manual's examples work, and a search is bounded"
step console_manage rotating 120 shared chromium,browser_tools,kafkajs,java "Kafka's Admin client sees each change"
step formats  ci        60 shared python 'records are decoded as chosen, and nothing fails quietly'
step metrics_pipeline rotating 300 shared go,python "the manual's pipeline works with the OpenTelemetry Collector"

step_console() { browser_tests; }

step_console_manage() { CLASSPATH="$TARGET/tests/java:$TOOL_JARS/*" browser_tests manage.js; }

browser_tests() { # a file of tests, if not the default ones
    NODE_PATH=$CACHE/browser/node_modules:$CACHE/kafkajs/node_modules \
        timeout -k 9 1200 node tests/browser/run.js "$TARGET/tests/thalweg" "$SCRATCH" "$@" && return
    log_ends "$SCRATCH"/n?.log
    return 1
}

step_http_api() {
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/http_api.py "$TARGET/tests/thalweg" \
        "$TARGET/tests/loadgen" "$SCRATCH" && return
    log_ends "$SCRATCH"/n?.log
    return 1
}

step_formats() { console_script formats.py; }

step_metrics_pipeline() {
    local folder=tests/clients/collector program
    program=$CACHE/collector-$(cat $folder/{go.mod,go.sum,main.go} | sha256sum | cut -c1-16)
    if [ ! -x "$program" ]; then
        # Without optimisation, its thousand packages compile in three CPU minutes.
        (cd $folder && CGO_ENABLED=0 GOGC=400 twice go_tool build -o "$program.part" \
            -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w') &&
            mv "$program.part" "$program" || return 1
    fi
    console_script metrics_pipeline.py "$program"
}

console_script() { # a script of tests/nodes, and its arguments between the broker and the folder
    timeout -k 9 300 "$CACHE/venv/bin/python" -B "tests/nodes/$1" "$TARGET/tests/thalweg" "${@:2}" \
        "$SCRATCH" && return
    log_ends "$SCRATCH"/*.log
    return 1
}
