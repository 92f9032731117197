# shellcheck shell=bash
# The web console in a browser, and its HTTP API.

step console  ci       180 shared chromium,browser_tools,kafkajs 'each page shows what commands report'
step http_api rotating  60 shared curl,python,release "the manual's examples work, and a search is bounded"
step console_manage rotating 120 shared chromium,browser_tools,kafkajs,java "Kafka's Admin client sees each change"

step_console() { browser_tests; }

step_console_manage() { CLASSPATH="$TARGET/tests/java:$TOOL_JARS/*" browser_tests manage.js; }

browser_tests() { # a file of tests, if not the default ones
    NODE_PATH=$CACHE/browser/node_modules:$CACHE/kafkajs/node_modules \
        timeout -k 9 600 node tests/browser/run.js "$TARGET/tests/thalweg" "$SCRATCH" "$@" && return
    log_ends "$SCRATCH"/n?.log
    return 1
}

step_http_api() {
    timeout -k 9 300 "$CACHE/venv/bin/python" -B tests/nodes/http_api.py "$TARGET/tests/thalweg" \
        "$TARGET/tests/loadgen" "$SCRATCH" && return
    log_ends "$SCRATCH"/n?.log
    return 1
}
