# shellcheck shell=bash
# The compose file and the Kubernetes manifests, replayed in namespaces without a container engine.

step deployed alone fast root,python 'the compose file and the manifests form clusters that restart'

step_deployed() {
    local file
    "$CACHE/venv/bin/python" -B -m doctest tests/deploy/plain_yaml.py || return 1
    for file in compose kubernetes; do
        mkdir "$SCRATCH/$file" || return 1
        PYTHONPATH=tests/nodes timeout -k 9 300 "$CACHE/venv/bin/python" -B \
            "tests/deploy/$file.py" "tuning/$file.yaml" "$TARGET/tests/thalweg" "$SCRATCH/$file" &&
            continue
        log_ends "$SCRATCH/$file"/*.log
        return 1
    done
}
