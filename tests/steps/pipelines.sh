# shellcheck shell=bash
# The findings about slow pipelines, with real clients.

step slow_clients rotating 240 alone python,java,go 'six mistakes are named in three libraries, and healthy clients are not'

step_slow_clients() {
    local python=$CACHE/venv/bin/python
    local java="java -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
    timeout -k 9 500 "$python" -B tests/nodes/slow_clients.py "$TARGET/tests/thalweg" "$SCRATCH" \
        rdkafka "$python tests/clients/pipeline.py" kgo "$TARGET/tests/go/pipeline" \
        java "$java -cp $TARGET/tests/java:$TOOL_JARS/* Pipeline" && return
    log_ends "$SCRATCH"/*.log "$SCRATCH"/*.out
    return 1
}
