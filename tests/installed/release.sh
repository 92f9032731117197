#!/usr/bin/env bash
# Checks what tuning/packages/release has built on x86-64. The arm64 program runs under qemu, which
# has neither io_uring nor Arm's memory ordering.
#
#   release.sh FOLDER RELEASE
#
# It needs root, for a network namespace in which the quick start's port is free.
set -euo pipefail

if [ "${1:-}" != --inside ]; then
    exec unshare --net --pid --fork --mount-proc --kill-child -- "$0" --inside "$@"
fi
# shellcheck source=tests/installed/root.sh
. "$(dirname "$0")/root.sh"
folder=$(realpath -m "$2") release=$(realpath "$3") readme=$PWD/README.md
CODECS=(none gzip snappy lz4 zstd)

# Unpacks all three forms, which must have the same program.
unpack() { # machine, Debian's name for it
    mkdir "$1" "$1/tar"
    tar -xzf "$release"/*-"$1".tar.gz -C "$1/tar" --strip-components 1
    dpkg-deb --extract "$release"/*_"$2".deb "$1/deb"
    check "the .deb for $1 names another architecture" \
        test "$(dpkg-deb --field "$release"/*_"$2".deb Architecture)" = "$2"
    check "the .rpm for $1 names another architecture" \
        test "$(rpm -qp --queryformat '%{ARCH}' "$release"/*."$1".rpm)" = "$1"
    check "the .deb and the tarball for $1 differ" cmp "$1"/{tar,deb/usr}/bin/thalweg
    check "the .rpm and the tarball for $1 differ" grep -q "$(sha256sum <"$1/tar/bin/thalweg" |
        cut -d ' ' -f 1)" <(rpm -qp --dump "$release"/*."$1".rpm)
}

start() { # the command
    : >log
    "$@" >log 2>&1 &
    broker=$!
    wait_for_line 'started in' log "$broker"
}

stop() {
    kill -TERM "$broker"
    check "the broker ended with another status than 0" wait "$broker"
}

# Prints README's lines that use Thalweg's own commands or kcat.
quick_start() { sed -n '/^## Quick start/,/^## Limits/p' "$readme" | grep -E '^(thalweg|printf|kcat) '; }

write() { # the first and the last number
    local codec
    for codec in "${CODECS[@]}"; do
        seq "$1" "$2" | kcat -P -b localhost:9092 -t "$codec" -p 0 -z "$codec"
    done
}

check_records() { # the last number
    local codec
    for codec in "${CODECS[@]}"; do
        check "the topic $codec differs" \
            cmp <(seq "$1") <(thalweg consume "$codec" --from-beginning --until-end)
    done
}

mkdir -p "$folder/emulated"
cd "$folder"
ip link set lo up
trap 'show_log_of_failure log' EXIT

(cd "$release" && sha256sum --check --quiet --strict SHA256SUMS)
check "SHA256SUMS does not list six files" test "$(wc -l <"$release/SHA256SUMS")" = 6
unpack x86_64 amd64
unpack aarch64 arm64
native=$folder/x86_64/deb/usr/bin/thalweg
cat >emulated/thalweg <<END
#!/bin/sh
exec qemu-aarch64 -L /usr/aarch64-linux-gnu "$folder/aarch64/tar/bin/thalweg" "\$@"
END
chmod +x emulated/thalweg
PATH=$folder/emulated:$PATH

"$native" demo --quick >log 2>&1
echo "the program of the package has run the demo"

start bash -c "exec $(quick_start | grep '^thalweg serve')"
bash -ec "$(quick_start | grep -v -e '^thalweg serve' -e kafka-)" >printed
stop
# `consume` prints the three records, and kcat those and its own.
check "the quick start printed: $(cat printed)" test "$(grep -cxE 'one|two|three' printed)" = 9
echo "the arm64 program has run the quick start"

# The kills leave a tail that the other architecture must recover.
start "$native" serve --dev --cores 2 --data-dir shared
for codec in "${CODECS[@]}"; do
    "$native" topic create "$codec" --partitions 1 >/dev/null
done
write 1 100000
"$native" consume zstd --group reader --from-beginning --max-messages 1000 >/dev/null
kill -9 "$broker" && { wait "$broker" 2>/dev/null || true; }

start thalweg serve --dev --cores 2 --data-dir shared
check_records 100000
check "the group does not continue at its offset" \
    test "$(thalweg consume zstd --group reader --max-messages 1)" = 1001
write 100001 110000
kill -9 "$broker" && { wait "$broker" 2>/dev/null || true; }

start "$native" serve --dev --cores 2 --data-dir shared
check_records 110000
stop
echo "each architecture has opened what the other wrote"
