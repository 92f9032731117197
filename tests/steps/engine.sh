# shellcheck shell=bash
# The image, the manual's commands and the compose file under Podman. Each step installs what only
# it needs, which takes most of its budget.

step podman         rotating 200 shared root,python "Podman runs the manual's commands, and Compose with killed nodes"
step testcontainers rotating 220 shared root,python,java,go,kafkajs "Testcontainers' modules start the image under Podman"

# Both install the engine.
after testcontainers podman

BASE_IMAGE=$CACHE/debian-12.tar
ENGINE_TOOLS=$CACHE/engine-tools-2 # Compose
TESTCONTAINERS=$CACHE/testcontainers-2

step_podman() {
    have micromamba || skip 'needs micromamba to install Compose' || return
    together '' install_engine install_engine_tools || return 1
    in_engine context plain volume topics memory compose
}

step_testcontainers() {
    together '' install_engine install_testcontainers build_testcontainers_go || return 1
    TESTCONTAINERS=$TESTCONTAINERS CLIENTS=$TARGET/tests TOOL_JARS=$TOOL_JARS \
        KAFKAJS=$CACHE/kafkajs in_engine testcontainers
}

in_engine() { # parts of tests/engine/main.py
    PATH=$ENGINE_TOOLS/bin:$PATH PYTHONPATH=tests/nodes:tests/deploy timeout -k 9 600 \
        "$CACHE/venv/bin/python" -B tests/engine/main.py "$BASE_IMAGE" "$TARGET/tests/thalweg" \
        "$SCRATCH" "$@"
    case $? in
        0) [ ! -f "$SCRATCH/unsupported" ] || skip "$(cat "$SCRATCH/unsupported")" || true ;;
        "$SKIP") skip 'needs namespaces' ;;
        *) log_ends "$SCRATCH"/*.log; return 1 ;;
    esac
}

# No image is pulled, so the base image is made of Debian's packages. It has the one that the
# Dockerfile installs, and no sources, so that the Dockerfile's apt-get needs no network.
install_engine() {
    local network=(netavark aardvark-dns)
    [ ! -x /usr/lib/podman/aardvark-dns ] || network=()
    install podman crun catatonit iptables ip:iproute2 mmdebstrap "${network[@]}" || return 1
    [ ! -f "$BASE_IMAGE" ] || return 0
    # shellcheck disable=SC2016 # the hook's own argument
    twice unshare --mount mmdebstrap --quiet --variant=apt --include=ca-certificates --format=tar \
        --customize-hook='rm "$1"/etc/apt/sources.list' bookworm "$BASE_IMAGE.part" &&
        mv "$BASE_IMAGE.part" "$BASE_IMAGE"
}

# A marker is written last, so that an interrupted installation is repeated.
install_engine_tools() {
    [ ! -e "$ENGINE_TOOLS/installed" ] || return 0
    rm -rf "$ENGINE_TOOLS"
    twice micromamba create -y -q -p "$ENGINE_TOOLS" -c conda-forge docker-compose=5.5 &&
        touch "$ENGINE_TOOLS/installed"
}

# Python's module imports `packaging` without depending on it.
install_testcontainers() {
    local to=$TESTCONTAINERS.part
    [ ! -d "$TESTCONTAINERS" ] || return 0
    rm -rf "$to"
    maven_copy tests/engine/drivers/pom.xml "$to/java" &&
        twice "$CACHE/venv/bin/pip" install -q --target "$to/python" testcontainers==4.16.0 \
            packaging &&
        twice npm install --prefix "$to/node" --no-audit --no-fund \
            --ignore-scripts @testcontainers/kafka@12.2.0 &&
        mv "$to" "$TESTCONTAINERS"
}

# It is vetted here, because the step `go_lint` would have to compile Docker's client for that.
build_testcontainers_go() {
    (cd tests/engine/drivers/go && twice go_tool build -o "$TARGET/tests/go/testcontainers" . &&
        go_tool vet .)
}
