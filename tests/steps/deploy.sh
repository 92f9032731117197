# shellcheck shell=bash
# The compose file and the Kubernetes manifests, replayed in namespaces without a container engine.

step deployed rotating 120 alone root,python 'the compose file and the manifests form clusters that restart'

# Side by side, because both mostly wait.
step_deployed() {
    local compose status=0
    "$CACHE/venv/bin/python" -B -m doctest tests/deploy/plain_yaml.py || return 1
    replay_deployment compose &
    compose=$!
    replay_deployment kubernetes || status=1
    wait "$compose" && return $status
}

replay_deployment() { # the name of a file in tuning/
    mkdir "$SCRATCH/$1" || return 1
    PYTHONPATH=tests/nodes timeout -k 9 300 "$CACHE/venv/bin/python" -B "tests/deploy/$1.py" \
        "tuning/$1.yaml" "$TARGET/tests/thalweg" "$SCRATCH/$1" && return
    log_ends "$SCRATCH/$1"/*.log
    return 1
}
