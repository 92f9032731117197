# shellcheck shell=bash
# The manifests and the Helm chart, on a real API server whose controllers replace the pods.

step deployed    rotating  80 alone root,python,openssl 'the manifests form a cluster whose updates wait for a failed machine'
step helm        rotating 140 alone root,python,openssl 'the chart installs, also as a dependency, and its clusters scale and keep their records'
step helm_faults rotating 200 alone root,python,openssl 'the chart survives failed machines and full disks, and recovers as the manual says'

KUBERNETES=$CACHE/kubernetes-1.34
CHART_WITHOUT_HOOK=0edef7cb # its releases must upgrade in place

step_deployed() { install_kubernetes && try_on_kubernetes kubernetes; }

step_helm() { install_kubernetes && try_on_kubernetes helm; }

# Side by side, because both mostly wait.
step_helm_faults() {
    local recovery status=0
    install_kubernetes || return
    git archive "$CHART_WITHOUT_HOOK" tuning/helm | tar -x -C "$SCRATCH" || return 1
    try_on_kubernetes helm_recovery &
    recovery=$!
    try_on_kubernetes helm_updates "$SCRATCH/tuning/helm" || status=1
    wait "$recovery" && return $status
}

install_kubernetes() {
    # The marker is written last, so that an interrupted installation is repeated.
    [ ! -e "$KUBERNETES/installed" ] || return 0
    have micromamba || skip 'needs micromamba to install Helm and an API server' || return
    rm -rf "$KUBERNETES"
    twice micromamba create -y -q -p "$KUBERNETES" -c conda-forge kubernetes-helm=4.2 \
        kubernetes-server=1.34 kubernetes-client=1.34 etcd || return 1
    touch "$KUBERNETES/installed"
}

try_on_kubernetes() { # the name of a script in tests/deploy, and its further arguments
    mkdir "$SCRATCH/$1" || return 1
    PYTHONPATH=tests/nodes timeout -k 9 600 "$CACHE/venv/bin/python" -B -u "tests/deploy/$1.py" \
        "$KUBERNETES/bin" "$TARGET/tests/thalweg" "$SCRATCH/$1" "${@:2}" && return
    log_ends "$SCRATCH/$1"/*.log
    return 1
}
