# shellcheck shell=bash
# Crates, packages and the container image.

step installed      rotating   90 shared root,python,zstd,rpmbuild,release 'packages install, start, upgrade and purge'
step crates         rotating   30 shared - 'the crates can be packaged, without broken links'
step container      long     1200 shared - 'the documented Docker commands build, run and stop the image'
step released       long     3600 last   root,kcat,rpmbuild 'a release builds, and its arm64 program runs under qemu'
step from_git       long     1200 last   - 'installed from a git URL, the program runs the demo'
step profile_guided long     3600 alone  - 'a profile-guided build succeeds, and its broker runs'

step_crates() {
    local crate
    # Whether they build is seen in the workspace.
    cargo package -q --no-verify --allow-dirty -p 'thalweg*' -p loadgen || return 1
    for crate in thalweg loadgen; do
        # shellcheck disable=SC2012 # the newest of plain names
        crate=$(ls -t "$TARGET/package/$crate"-[0-9]*.crate | head -n 1)
        tar -xOzf "$crate" --wildcards '*.md' >"$SCRATCH/pages" || return 1
        if grep -n '](' "$SCRATCH/pages" | grep -v '](\(https:\|#\)'; then
            echo "these links lead out of $crate"
            return 1
        fi
    done
}

# The packages are made of the programs that clients are tried on.
step_installed() {
    local built=$SCRATCH/packages kept=tests/fixtures/format-1
    PROGRAMS=$TARGET/tests tuning/packages/build "$built" || return 1
    tests/installed/rpm.sh "$SCRATCH/other-machine" "$built"/*.rpm || return 1
    tests/installed/package.sh "$SCRATCH/machine" "$built"/*.deb $kept/data.tar.zst \
        "$CACHE/venv/bin/python" tests/clients/kept_data.py {} $kept/expected.json
}

step_released() {
    [ "$(uname -m)" = x86_64 ] || skip 'needs x86-64' || return
    install qemu-aarch64:qemu-user aarch64-linux-gnu-gcc:gcc-aarch64-linux-gnu || return
    [ -e /usr/aarch64-linux-gnu/include/stdio.h ] ||
        apt_get -y install --no-install-recommends libc6-dev-arm64-cross || return 1
    [ -d "$(rustc --print target-libdir --target aarch64-unknown-linux-gnu)" ] ||
        use_debians_rust || return 1
    tuning/packages/release "$SCRATCH/release" &&
        tests/installed/release.sh "$SCRATCH/machine" "$SCRATCH/release"
}

# Unpacks Debian's compiler with its libraries for both architectures, and makes cargo use it.
use_debians_rust() {
    local root=$CACHE/debian-rust library file
    local options=(-o APT::Architectures::=amd64 -o APT::Architectures::=arm64
        -o "Dir::State::Lists=$SCRATCH/lists" -o "Dir::Cache=$SCRATCH/cache")
    if [ ! -d "$root" ]; then
        mkdir -p "$SCRATCH"/{lists/partial,cache} && apt_get "${options[@]}" update || return 1
        library=$(apt-cache "${options[@]}" depends libstd-rust-web-dev | grep -om 1 'libstd-rust-web-[0-9.]\+')
        (cd "$SCRATCH" && apt_get "${options[@]}" download rustc-web \
            {libstd-rust-web-dev,"$library"}:{amd64,arm64}) || return 1
        for file in "$SCRATCH"/*.deb; do
            dpkg-deb -x "$file" "$root.part" || return 1
        done
        apt_get -y install --no-install-recommends \
            "$(dpkg-deb --field "$SCRATCH/$library"_*_amd64.deb Depends | grep -o 'libllvm[0-9]*')" &&
            mv "$root.part" "$root" || return 1
    fi
    export RUSTC=$root/usr/bin/rustc LD_LIBRARY_PATH=$root/usr/lib/x86_64-linux-gnu:$root/usr/lib
}

step_from_git() {
    cargo install -q --locked --git "file://$PWD" --rev "$(git rev-parse HEAD)" \
        --root "$SCRATCH/installed" --target-dir "$SCRATCH/target" thalweg &&
        (cd "$SCRATCH" && installed/bin/thalweg demo --quick)
}

step_profile_guided() {
    local programs
    [ -n "${LLVM_PROFDATA:-}" ] || skip 'needs LLVM_PROFDATA' || return
    programs=$(tuning/packages/profile-guided) && "$programs/thalweg" --version
}

# By docker, or by what CONTAINER_ENGINE names (podman); CONTAINER_BUILD_OPTIONS are for its `build`.
step_container() {
    local said=$SCRATCH/container.log
    tested all readme::the_image_is_built --nocapture >"$said" 2>&1
    local status=$?
    cat "$said"
    [ "$status" = 0 ] || return "$status"
    grep -q '^SKIPPED ' "$said" || return 0
    skip "$(sed -n 's/^SKIPPED [^:]*: //p' "$said")"
}
