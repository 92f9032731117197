# shellcheck shell=bash
# Installs tools and clients, and builds what the other groups run.

step tools         quick    60 install - 'a C compiler, rustfmt, clippy and the crates are installed'
step build         quick   720 build   - 'the broker and the unit tests are built'
step basic_clients default 120 install - 'kcat and the Python clients are installed'
step packages      ci      420 install - 'the tools and clients that the tests call are installed and built'
step build_tests   ci      420 build   - 'the integration tests and the benchmarks are built'
step build_release long    600 build   - 'the broker is built as users get it'
step kafka_jars    ci       60 install - "Kafka's broker is installed"

after build         tools
after basic_clients tools
after packages      tools basic_clients
after build_tests   build
after build_release tools build build_tests
after kafka_jars    packages build_tests build_release

is_root() { [ "$(id -u)" = 0 ]; }

have() { command -v "$1" >/dev/null 2>&1 || [ -x "/usr/sbin/$1" ] || [ -x "/sbin/$1" ]; }

is_available() { # a need of a step
    case $1 in
        root) is_root ;;
        release) cmp -s "$TARGET"/{release,tests}/thalweg ;;
        python) grep -qs "^version = $(<.python-version)\." "$CACHE/venv/pyvenv.cfg" &&
            "$CACHE/venv/bin/python" -c \
            'import confluent_kafka.schema_registry.avro, kafka.net, aiokafka' 2>/dev/null ;;
        pytest) [ -x "$CACHE/venv/bin/pytest" ] ;;
        java) have javac && [ -d "$TOOL_JARS" ] && [ -d "$APPLICATIONS" ] ;;
        kafkajs) cmp -s tests/clients/kafkajs/package.json "$CACHE/kafkajs/package.json" ;;
        platformatic) cmp -s {tests/clients,"$CACHE"}/platformatic/package.json ;;
        eslint) [ -d "$ESLINT" ] && have node ;;
        browser_tools) cmp -s tests/browser/package.json "$CACHE/browser/package.json" ;;
        chromium) have "${CHROMIUM:-chromium}" ;;
        postgres) compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ;;
        prometheus) have "$PROMETHEUS/promtool" || { have prometheus && have promtool; } ;;
        *) have "$1" ;;
    esac
}

step_tools() {
    install make gcc || return 1
    cargo fmt --version >/dev/null 2>&1 || twice rustup component add rustfmt || return 1
    cargo clippy --version >/dev/null 2>&1 || twice rustup component add clippy || return 1
    twice cargo fetch --locked
}

step_basic_clients() {
    install kcat || [ $? = "$SKIP" ] || return 1
    mkdir -p "$CACHE" && install_python
}

step_packages() {
    install shellcheck valgrind mkfs.ext4:e2fsprogs losetup:mount ip:iproute2 zstd faketime \
        systemd-analyze:systemd dpkg-deb:dpkg rpmbuild:rpm openssl curl nft:nftables \
        mkfs.btrfs:btrfs-progs mkfs.xfs:xfsprogs ||
        [ $? = "$SKIP" ] || return 1
    is_available chromium || install chromium || [ $? = "$SKIP" ] || return 1
    install_postgres || [ $? = "$SKIP" ] || return 1
    install_prometheus || [ $? = "$SKIP" ] || return 1
    mkdir -p "$CACHE" &&
        together '' install_java install_kafkajs install_platformatic install_eslint install_go \
            install_browser_tools &&
        build_clients
}

step_kafka_jars() { ! is_available java || twice "$TARGET/tests/loadgen" kafka fetch; }

install() { # commands, each with `:PACKAGE` if that has another name
    local wanted=() tool
    for tool in "$@"; do
        have "${tool%%:*}" || wanted+=("${tool##*:}")
    done
    [ ${#wanted[@]} -gt 0 ] || return 0
    is_root || skip "needs root for: apt-get install ${wanted[*]}" || return
    apt_get update
    apt_get -y install --no-install-recommends "${wanted[@]}"
}

# Two steps install packages, and apt-get fails at once if another holds its lock.
apt_get() {
    twice flock "$STEP_DIRECTORY/../apt.lock" env DEBIAN_FRONTEND=noninteractive apt-get -q "$@"
}

install_python() {
    have python3 || return 0
    if ! is_available python; then
        python3 -m venv --clear "$CACHE/venv" || return 1
        twice "$CACHE/venv/bin/pip" install -q 'confluent-kafka[avro,schemaregistry]>=2.16' \
            'kafka-python>=3.0' 'aiokafka>=0.15' || return 1
    fi
    "$CACHE/venv/bin/python" -c 'import google.protobuf, jsonschema' 2>/dev/null ||
        twice "$CACHE/venv/bin/pip" install -q 'confluent-kafka[json,protobuf]' || return 1
    is_available pytest || twice "$CACHE/venv/bin/pip" install -q 'pytest==9.2.*' || return 1
    [ -x "$CACHE/venv/bin/mypy" ] ||
        twice "$CACHE/venv/bin/pip" install -q 'ruff==0.17.*' 'mypy==2.5.*'
}

install_java() {
    have javac && have mvn || return 0
    if [ ! -d "$TOOL_JARS" ]; then
        maven_copy tests/clients/java/pom.xml "$TOOL_JARS.part" || return 1
        javac -cp "$TOOL_JARS.part/*" -d "$SCRATCH/moved" tests/clients/java/moved/*.java &&
            jar cf "$TOOL_JARS.part/moved.jar" -C "$SCRATCH/moved" . || return 1
        mv "$TOOL_JARS.part" "$TOOL_JARS" || return 1
    fi
    if [ ! -d "$APPLICATIONS" ]; then
        maven_copy tests/clients/java/applications.xml "$APPLICATIONS.part" || return 1
        mkdir -p "$APPLICATIONS.part"/{plugins,registry} || return 1
        tar -xzf "$APPLICATIONS.part"/debezium-*.tar.gz -C "$APPLICATIONS.part/plugins" || return 1
        tar -xzf "$APPLICATIONS.part"/apicurio-*.tar.gz -C "$APPLICATIONS.part/registry" || return 1
        rm "$APPLICATIONS.part"/*.tar.gz
        mv "$APPLICATIONS.part" "$APPLICATIONS" || return 1
    fi
}

install_kafkajs() { is_available kafkajs || npm_install tests/clients/kafkajs "$CACHE/kafkajs"; }

install_platformatic() {
    is_available platformatic || npm_install tests/clients/platformatic "$CACHE/platformatic"
}

install_browser_tools() {
    is_available browser_tools || npm_install tests/browser "$CACHE/browser"
}

# The packages under test have exact versions. Their dependencies are those that a user would get.
npm_install() { # what the package.json in a folder lists, to a folder
    have npm || return 0
    rm -rf "$2" "$2.part"
    mkdir "$2.part" && cp "$1/package.json" "$2.part/" &&
        twice npm install --prefix "$2.part" --no-audit --no-fund --no-package-lock \
            --ignore-scripts && mv "$2.part" "$2"
}

install_eslint() {
    have npm && ! is_available eslint || return 0
    rm -rf "$ESLINT.part"
    twice npm install --prefix "$ESLINT.part" --no-audit --no-fund --ignore-scripts \
        eslint@10 @eslint/js@10 globals@17 && mv "$ESLINT.part" "$ESLINT"
}

install_go() { ! have go || (cd tests/clients/go && twice go_tool mod download); }

# Go's modules in the cache, at the versions of go.sum, by the Go that is there.
go_tool() { with_go go "$@"; }

with_go() { # a command that calls `go`
    GOTOOLCHAIN=local GOFLAGS='-modcacherw -buildvcs=false' GOMODCACHE=$CACHE/go/modules \
        GOCACHE=$CACHE/go/build "$@"
}

maven_copy() { # what a pom depends on, to a folder
    twice mvn -q -B -C -f "$1" dependency:copy-dependencies -DincludeScope=runtime \
        -DoutputDirectory="$2"
}

# Debian would also make and start a server that nobody asked for.
install_postgres() {
    local settings=/etc/postgresql-common/createcluster.d/thalweg-tests.conf status
    ! is_available postgres || return 0
    if is_root; then
        mkdir -p "${settings%/*}" && echo 'create_main_cluster = false' >"$settings" || return 1
    fi
    install initdb:postgresql
    status=$?
    rm -f "$settings"
    return $status
}

# Installing the package would enable and start a service, so its programs are only unpacked.
install_prometheus() {
    local packages=(prometheus) file
    ! is_available prometheus || return 0
    is_root || skip 'needs root for: apt-get update, to download prometheus' || return
    apt_get update
    # Older distributions have promtool in the same package.
    ! apt-cache show promtool 2>/dev/null | grep -q '^Package' || packages+=(promtool)
    (cd "$SCRATCH" && twice apt-get -q download "${packages[@]}") || return 1
    for file in "$SCRATCH"/prom*.deb; do
        dpkg-deb -x "$file" "$SCRATCH/prometheus" || return 1
    done
    mkdir -p "$PROMETHEUS" && mv "$SCRATCH"/prometheus/usr/bin/{prometheus,promtool} "$PROMETHEUS"
}

# An install step depends on the network; one more try, and its own message if that fails too.
twice() { "$@" || { echo "once more: $*"; sleep 5; "$@"; }; }

# TESTED has the volatile disk and the planted bugs. TRIED is the broker as users get it.
TESTED=(--locked --profile sim --workspace --exclude protobuf-build --features thalweg/faults)
TRIED=(--locked --profile release -p thalweg -p loadgen --bench instructions)
# Incremental state slows a first check.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# Cargo does not rebuild when this wrapper changes, so commands without it reuse the artefacts. It
# runs the user's own wrapper, such as sccache.
if [[ ${RUSTC_WRAPPER:-} != */tests/steps/rustc-wrapper ]]; then
    export THALWEG_RUSTC_WRAPPER=${RUSTC_WRAPPER:-}
    export RUSTC_WRAPPER=$PWD/tests/steps/rustc-wrapper
fi

tested() { # the name of a test program, and its arguments
    runs_a_test cargo test "${TESTED[@]}" --test "$1" -- "${@:2}"
}

# A test program succeeds if its filter selects nothing, which would hide a renamed test.
runs_a_test() { # a command
    local output=$SCRATCH/tested.$BASHPID
    "$@" | tee "$output" || return 1
    grep -q '^running [1-9]' "$output" || { echo "no test is selected by: $*"; return 1; }
}

# The programs are copied, because a build by hand would replace them during the run. A test among
# the targets gives the dependencies the same features as in all other builds.
step_build() {
    local simulations=()
    ! includes_tier default || simulations=(--test broker --test random_clusters)
    mkdir -p "$TARGET/tests" &&
        cargo test "${TESTED[@]}" --no-run --lib --test tidy "${simulations[@]}" &&
        cargo build "${TESTED[@]}" --bin thalweg --bin rig --test tidy &&
        cp "$TARGET"/sim/{thalweg,rig} "$TARGET/tests/" &&
        cp "$TARGET/sim/thalweg" "$TARGET/tests/thalweg-faults"
}

step_build_tests() {
    cargo build "${TESTED[@]}" --bins --tests &&
        cp "$TARGET"/sim/{differential,loadgen} "$TARGET/tests/"
}

# All later steps of the run use these programs, unless they need faults. The build must not depend
# on the user's protoc.
step_build_release() {
    mkdir -p "$TARGET/tests" &&
        PROTOC=/bin/false cargo build "${TRIED[@]}" --bin thalweg --bin loadgen &&
        cp "$TARGET"/release/{thalweg,loadgen} "$TARGET/tests/" &&
        has_no_simulator "$TARGET/release/thalweg"
}

# The library exports `runtime::sim`, so it is compiled, but the linker must drop all of it. The
# symbols of `runtime::real` show that the search would find it.
has_no_simulator() { # a program
    nm --demangle "$1" >"$SCRATCH/symbols" || return 1
    grep -q 'thalweg_runtime::real::' "$SCRATCH/symbols" || { echo "$1 has no symbols"; return 1; }
    ! grep 'thalweg_runtime::sim::' "$SCRATCH/symbols" || { echo "$1 has the simulator"; return 1; }
}

# The test program is built only to fill Go's cache, so that a later `go test` only links.
build_clients() {
    mkdir -p "$TARGET/tests/java" || return 1
    ! is_available java || javac -cp "$TOOL_JARS/*:$APPLICATIONS/*" -d "$TARGET/tests/java" \
        tests/clients/java/*.java || return 1
    ! have go || (cd tests/clients/go && go_tool build -o "$TARGET/tests/go/" ./franz ./sarama \
        ./writer ./reader ./transaction_writer ./members ./mixed ./security ./pipeline &&
        go_tool test -c -o "$TARGET/tests/go/" ./failover)
}
