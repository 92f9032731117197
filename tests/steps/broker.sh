# shellcheck shell=bash
# Runs clients against a broker, for the steps of all groups.

# Runs a client with a broker of its own on two cores; {} becomes the broker's address. The broker
# must come up, outlive the client, and end with status 0 when told to.
with_broker() {
    local data=${BROKER_DATA:-$SCRATCH/broker} port address status tries=0
    [ -n "${BROKER_DATA:-}" ] || rm -rf "$data"
    port=$(free_port) || return 1
    address=127.0.0.1:$port
    # shellcheck disable=SC2086 # several words
    living "${BROKER_LIVES:-}" "$TARGET/tests/thalweg" serve --data-dir "$data" \
        --listen "$address" --cores 2 ${BROKER_OPTIONS:-} >"$SCRATCH/broker.log" 2>&1 &
    BROKER_PID=$!
    until (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do
        kill -0 "$BROKER_PID" 2>/dev/null || { broker_failed "it did not start"; return 1; }
        [ $((tries += 1)) -lt 600 ] || { broker_failed "not listening after 60 s"; return 1; }
        sleep 0.1
    done
    "${@//\{\}/$address}"
    status=$?
    [ $status = 0 ] || broker_failed "the client failed"
    kill -0 "$BROKER_PID" 2>/dev/null || { broker_failed "it died on its own"; return 1; }
    kill -TERM "$BROKER_PID"
    if ! timeout -k 9 20 tail --pid="$BROKER_PID" -f /dev/null; then
        broker_failed "still there 20 s after SIGTERM"
        status=1
    fi
    end_broker || { broker_failed "SIGTERM ended it with status $?"; status=1; }
    return $status
}

# For a shell of its own, whose place the command takes at last.
living() { # for how many seconds until it is killed with -9, each time; command
    local lives=$1 life pid
    shift
    trap 'kill "$pid"; wait "$pid"; exit' TERM
    for life in $lives; do
        timeout -s KILL "$life" "$@" &
        pid=$!
        wait "$pid"
        [ $? = 137 ] || { echo "it ended before its time"; exit 1; }
    done
    exec "$@"
}

broker_failed() {
    printf '\n--- the broker: %s; the end of its log:\n' "$1"
    log_end "$SCRATCH/broker.log"
}

log_end() { tail -n 40 "$1" | sed 's/^/| /'; } # so marked, it is left out of a step's last words

log_ends() {
    local log
    for log in "$@"; do
        echo "| the end of ${log##*/}:"
        log_end "$log"
    done
}

# Its exit status, if it had ended; otherwise that of a kill.
end_broker() {
    local pid=$BROKER_PID
    [ -n "$pid" ] || return 0
    BROKER_PID=
    kill -9 "$pid" 2>/dev/null
    wait "$pid"
}

# Prints the first of eight consecutive free ports. They are below the ephemeral range, so that no
# connection of a concurrent step takes one before the broker binds it. A bound UDP port is the lock
# of a test whose node is not running at the moment; see harness/processes.py in tests/nodes.
free_port() {
    python3 -c '
import random, socket
for _ in range(500):
    held = []
    first = random.randrange(20000, 32000, 8)
    try:
        for more in range(8):
            held.append(socket.socket())
            held[-1].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held[-1].bind(("127.0.0.1", first + more))
            held.append(socket.socket(type=socket.SOCK_DGRAM))
            held[-1].bind(("127.0.0.1", first + more))
    except OSError:
        continue
    print(first)
    break
else:
    raise SystemExit("no eight free ports in a row")'
}

together() { # address; functions that take it: they wait more than they work
    local address=$1 it started=()
    shift
    FAILED_TOGETHER=()
    for it in "$@"; do
        "$it" "$address" &
        started+=($!)
    done
    for it in "${started[@]}"; do
        wait "$it" || FAILED_TOGETHER+=("$1")
        shift
    done
    [ ${#FAILED_TOGETHER[@]} = 0 ]
}

java_program() {
    timeout -k 9 300 java -Xmx256m -XX:TieredStopAtLevel=1 \
        -cp "$TARGET/tests/java:$TOOL_JARS/*:$APPLICATIONS/*" "$@"
}
