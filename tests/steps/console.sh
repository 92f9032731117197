# shellcheck shell=bash
# The web console, in a browser.

step console shared fast chromium,browser_tools,kafkajs 'each page shows what commands report'

step_console() {
    NODE_PATH=$CACHE/browser/node_modules:$CACHE/kafkajs/node_modules \
        timeout -k 9 600 node tests/browser/run.js "$TARGET/tests/thalweg" "$SCRATCH" && return
    log_ends "$SCRATCH"/n?.log
    return 1
}
