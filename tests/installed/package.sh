#!/usr/bin/env bash
# Installs the .deb in a root folder, starts the broker by the command line of its unit, upgrades
# the package over data and an edited configuration, removes it, installs it again and purges it.
#
#   package.sh FOLDER PACKAGE.deb DATA CLIENT...    ({} becomes the address for clients)
#
# FOLDER is made. DATA is an archive whose folder `data` an earlier version wrote; the client runs
# after the upgrade, and must find it whole. The older package is the same one under version 0.1.0,
# which had none. It takes root, and Debian's dpkg.
set -euo pipefail

if [ "${1:-}" != --inside ]; then
    exec unshare --net --mount --pid --fork --kill-child -- "$0" --inside "$@"
fi
# shellcheck source=tests/installed/root.sh
. "$(dirname "$0")/root.sh"
root=$2 newer=$3 data=$4
shift 4
older=$root/older.deb
state=$root/var/lib/thalweg
settings=$root/etc/thalweg/thalweg.toml

# A machine with what the packages need, and its own word for it that it is installed.
make_root() {
    copy_programs "$root" sh getent useradd userdel install rm
    mkdir -p "$root"/var/lib/dpkg/{info,updates,triggers}
    dpkg-query --status libc6 libgcc-s1 passwd >"$root/var/lib/dpkg/status"
    echo 'root:x:0:0::/:/bin/sh' >"$root/etc/passwd"
    echo 'root:x:0:' >"$root/etc/group"
    cp /etc/login.defs "$root/etc/"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    # A stand-in for systemd, which records what it is asked.
    mkdir -p "$root/run/systemd/system"
    printf '%s\n' '#!/bin/sh' 'echo "$*" >>/systemctl.log' >"$root/bin/systemctl"
    chmod 755 "$root/bin/systemctl"
    ip link set lo up
    mount_kernel "$root"
}

package() { DEBIAN_FRONTEND=noninteractive dpkg --root="$root" --log=/dev/null "$@" </dev/null; }

# As systemd does: the unit's command, as the package's user.
start() {
    local command user
    command=$(sed -n 's/^ExecStart=//p' "$root/usr/lib/systemd/system/thalweg.service")
    user=$(sed -n 's/^thalweg:x:\([0-9]*:[0-9]*\):.*/\1/p' "$root/etc/passwd")
    : >"$root/log" # what the last one said is not said again
    # shellcheck disable=SC2086 # several words
    chroot --userspec="$user" "$root" $command >"$root/log" 2>&1 &
    broker=$!
    wait_for_line 'started in' "$root/log" "$broker"
}

stop() {
    kill -TERM "$broker"
    check "the broker ended with another status than 0" wait "$broker"
}

last_asked() { test "$(tail -n 1 "$root/systemctl.log")" = "$1"; }

ours() { "$root/usr/bin/thalweg" "$@" --bootstrap-server localhost:9092; }

make_root
trap 'show_log_of_failure "$root/log"' EXIT

dpkg-deb --raw-extract "$newer" "$root/older"
sed -i 's/^Version: .*/Version: 0.1.0/' "$root/older/DEBIAN/control"
dpkg-deb --root-owner-group -Zgzip -z1 --build "$root/older" "$older"
package --install "$older"
check "the installation did not start the service" last_asked 'enable --now thalweg'
copy_libraries "$root" "$root/usr/bin/thalweg" # of the packages that it depends on
tar --zstd -xf "$data" -C "$root/tmp"
cp -R "$root"/tmp/data/. "$state"
chown -R --reference="$state" "$state"
printf '%s\n' '' '# By the operator.' 'offsets-retention-minutes = 1000000000' >>"$settings"
start
printf 'one\ntwo\n' | ours produce before-the-upgrade
stop

package --install "$newer"
check "the upgrade did not leave it to the operator whether it runs" last_asked 'try-restart thalweg'
check "the upgrade replaced the configuration" grep -q 'By the operator' "$settings"
start
check "records from before the upgrade are gone" \
    test "$(ours consume before-the-upgrade --from-beginning --max-messages 2)" = $'one\ntwo'
"${@//\{\}/localhost:9092}"
stop

package --remove thalweg
check "removal left the program" test ! -e "$root/usr/bin/thalweg"
check "removal took the data" test -e "$state/manifest.toml"
check "removal took the configuration" test -e "$settings"
package --install "$newer"
check "installed again, the service was not started" last_asked 'enable --now thalweg'
package --purge thalweg
check "the purge left data" test ! -e "$state"
check "the purge left the configuration" test ! -e "$root/etc/thalweg"
check "the purge left the user" test -z "$(grep thalweg "$root/etc/passwd")"
echo "installed, upgraded, removed and purged"
