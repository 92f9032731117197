# shellcheck shell=bash
# The manifests and the Helm chart, replayed in namespaces without an engine.

step deployed rotating 120 alone root,python 'the manifests form a cluster that restarts'
step helm     rotating 150 alone root,python,openssl 'the chart installs, and its clusters scale and keep their records'

step_deployed() {
    "$CACHE/venv/bin/python" -B -m doctest tests/deploy/plain_yaml.py || return 1
    replay_deployment kubernetes
}

replay_deployment() { # the name of a file in tuning/
    mkdir "$SCRATCH/$1" || return 1
    PYTHONPATH=tests/nodes timeout -k 9 300 "$CACHE/venv/bin/python" -B "tests/deploy/$1.py" \
        "tuning/$1.yaml" "$TARGET/tests/thalweg" "$SCRATCH/$1" && return
    log_ends "$SCRATCH/$1"/*.log
    return 1
}

step_helm() {
    local programs=$CACHE/kubernetes-1.34
    # The marker is written last, so that an interrupted installation is repeated.
    if [ ! -e "$programs/installed" ]; then
        have micromamba || skip 'needs micromamba to install Helm and an API server' || return
        rm -rf "$programs"
        twice micromamba create -y -q -p "$programs" -c conda-forge kubernetes-helm=4.2 \
            kubernetes-server=1.34 kubernetes-client=1.34 etcd || return 1
        touch "$programs/installed"
    fi
    PYTHONPATH=tests/nodes timeout -k 9 600 "$CACHE/venv/bin/python" -B -u tests/deploy/helm.py \
        "$programs/bin" "$TARGET/tests/thalweg" "$SCRATCH" && return
    log_ends "$SCRATCH"/*.log
    return 1
}
