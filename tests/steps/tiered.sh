# shellcheck shell=bash
# Tiered storage with real processes and real object stores, all on the loopback interface.

step tiered_commands   default  40 shared python3 "tiering's settings and threads; the stored objects are listed and restored"
step tiered_recovery   ci       90 shared python3 'restores, a replaced disk and an incomplete bucket lose no remote record'
step tiered_faults     ci      150 alone  python 'three nodes and MinIO are killed under load, and lose nothing'
step tiered_memory     ci       60 alone  root,python 'forty consumers read from MinIO through a broker in 256 MiB'
step tiered_upgrade    ci       60 last   python3 'tiered topics stay whole through an upgrade, and back'
step tiered_azurite    rotating 90 shared python3,npm "a node tiers to Azure's emulator"
step tiered_gcs_client rotating 40 shared python3 'the client for gs:// works against MinIO'

MINIO=$CACHE/minio-2025.01.20
AZURITE=$CACHE/azurite-3.37.0

step_tiered_commands() { try_tiered python3 commands; }

step_tiered_recovery() { try_tiered python3 recovery; }

step_tiered_faults() {
    install_minio && try_tiered "$CACHE/venv/bin/python" faults "$MINIO/bin/minio"
}

step_tiered_memory() {
    local status=0
    install_minio || return
    try_tiered "$CACHE/venv/bin/python" memory "$MINIO/bin/minio" || status=$?
    [ "$status" != "$SKIP" ] || skip 'needs a memory cgroup' || return
    return "$status"
}

step_tiered_upgrade() {
    step_build_released && try_tiered python3 upgrade "$RELEASED_BROKER"
}

step_tiered_azurite() {
    if [ ! -d "$AZURITE" ]; then
        rm -rf "$AZURITE.part"
        twice npm install --prefix "$AZURITE.part" --no-audit --no-fund --ignore-scripts \
            azurite@3.37.0 && mv "$AZURITE.part" "$AZURITE" || return 1
    fi
    try_tiered python3 stores azurite "$AZURITE/node_modules/.bin/azurite-blob"
}

step_tiered_gcs_client() {
    install_minio && try_tiered python3 stores gcs_client "$MINIO/bin/minio"
}

try_tiered() { # the interpreter, the name of the script after `tiered_`, and its further arguments
    local status=0
    timeout -k 9 400 "$1" -B "tests/nodes/tiered_$2.py" "$TARGET/tests/thalweg" "$SCRATCH" \
        "${@:3}" || status=$?
    [ "$status" = 0 ] || [ "$status" = "$SKIP" ] || log_ends "$SCRATCH"/*.log "$SCRATCH"/*/*.log
    return "$status"
}

install_minio() {
    # Steps that run at the same time install it once. The marker is written last, so that an
    # interrupted installation is repeated.
    [ ! -e "$MINIO/installed" ] || return 0
    have micromamba || skip 'needs micromamba to install MinIO' || return
    (
        flock 9 && [ ! -e "$MINIO/installed" ] || exit 0
        rm -rf "$MINIO"
        twice micromamba create -y -q -p "$MINIO" -c conda-forge minio-server=2025.01.20 &&
            touch "$MINIO/installed"
    ) 9>"$MINIO.lock"
}
