#!/usr/bin/env bash
# Installs the .deb in a root folder, starts the broker by the command line of its unit, upgrades
# the package over data and an edited configuration, removes it, installs it again and purges it.
# Then it does so under a policy-rc.d that forbids everything, and with mounted data directories.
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
    copy_programs "$root" sh getent useradd userdel install rm find chown perl deb-systemd-invoke
    cp -R --parents /usr/lib/*/perl-base "$root"
    mkdir "$root/usr/bin" && ln -s /bin/perl "$root/usr/bin/perl"
    mkdir -p "$root"/var/lib/dpkg/{info,updates,triggers}
    dpkg-query --status libc6 libgcc-s1 passwd >"$root/var/lib/dpkg/status"
    echo 'root:x:0:0::/:/bin/sh' >"$root/etc/passwd"
    echo 'root:x:0:' >"$root/etc/group"
    cp /etc/login.defs "$root/etc/"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    # A stand-in for systemd, which records what it is asked.
    mkdir -p "$root/run/systemd/system"
    cat >"$root/bin/systemctl" <<-'END'
		#!/bin/sh
		echo "$*" >>/systemctl.log
		case " $* " in
		    *' enable '*) : >/enabled ;;
		    *' disable '*) rm -f /enabled ;;
		    *' is-enabled '*) [ ! -e /enabled ] || echo enabled ;;
		esac
	END
    chmod 755 "$root/bin/systemctl"
    ip link set lo up
    mount_kernel "$root"
}

package() {
    : >"$root/systemctl.log"
    DEBIAN_FRONTEND=noninteractive dpkg --root="$root" --log=/dev/null "$@" </dev/null
}

unit_value() { sed -n "s/^$1=//p" "$root/usr/lib/systemd/system/thalweg.service"; } # key

# As systemd does: the unit's command, as the package's user.
start() {
    local command user
    command=$(unit_value ExecStart)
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

# Compares what the last call of `package` has done to the running service.
service_got() { test "$(grep -oE -e '--now|[a-z-]*start|stop' "$root/systemctl.log")" = "$1"; }

ours() { "$root/usr/bin/thalweg" "$@" --bootstrap-server localhost:9092; }

check_unit() {
    local entry page timeout
    check "systemd would change the mode of the data directory" \
        test "$(unit_value StateDirectoryMode)" = "0$(stat -c %a "$state")"
    timeout=$(sed -n 's/^const SHUTDOWN_TIMEOUT.*from_secs(\(.*\));/\1/p' src/server/startup.rs)
    check "systemd would kill the broker before its own timeout of $timeout s" \
        test "$(unit_value TimeoutStopSec)" -gt "$timeout"
    check "the unit names no documentation" test -n "$(unit_value Documentation)"
    for entry in $(unit_value Documentation); do
        page=$(sed 's,^file:,,; s,^man:\(.*\)(1)$,/usr/share/man/man1/\1.1.gz,' <<<"$entry")
        check "the package lacks the unit's $entry" test -f "$root$page"
    done
}

check_manual() {
    local file
    for file in src/docs/*.{md,png} loadgen/README.md; do
        check "the package lacks $file" cmp "$file" "$root/usr/share/doc/thalweg/$file"
    done
}

check_policy() {
    printf '%s\n' '#!/bin/sh' 'exit 101' >"$root/usr/sbin/policy-rc.d"
    chmod 755 "$root/usr/sbin/policy-rc.d"
    package --install "$older"
    check "the installation ignored policy-rc.d" service_got ''
    check "the service would not start at the next boot" test -e "$root/enabled"
    package --install "$newer"
    check "the upgrade ignored policy-rc.d" service_got ''
    # As it does while a broker runs that the package may not stop.
    mv "$root/bin/userdel" "$root/userdel"
    printf '%s\n' '#!/bin/sh' 'exit 8' >"$root/bin/userdel" && chmod 755 "$root/bin/userdel"
    check "the purge failed because userdel refused" package --purge thalweg
    check "the removal ignored policy-rc.d" service_got ''
    mv "$root/userdel" "$root/bin/userdel"
    rm "$root/usr/sbin/policy-rc.d"
}

check_purge_of_mount() { # the mount point
    package --install "$older"
    mkdir -p "$1"
    mount -t tmpfs none "$1"
    mkdir "$1/shard" && touch "$1/shard/records" "$state/manifest.toml"
    chown -R 999:999 "$state"
    check "the purge failed on the mount point $1" package --purge thalweg
    check "the purge left data" test -z "$(find "$1" -mindepth 1 && find "$state" -type f)"
    check "the purge left a directory to a deleted user" test -z "$(find "$state" ! -uid 0)"
    check "the purge left the user" test -z "$(grep thalweg "$root/etc/passwd")"
    umount "$1"
    rm -r "$state"
}

make_root
trap 'show_log_of_failure "$root/log"' EXIT

dpkg-deb --raw-extract "$newer" "$root/older"
sed -i 's/^Version: .*/Version: 0.1.0/' "$root/older/DEBIAN/control"
dpkg-deb --root-owner-group -Zgzip -z1 --build "$root/older" "$older"
package --install "$older"
check "the installation did not start the service" service_got start
check_unit
check_manual
copy_libraries "$root" "$root/usr/bin/thalweg" # of the packages that it depends on
tar --zstd -xf "$data" -C "$root/tmp"
cp -R "$root"/tmp/data/. "$state"
chown -R --reference="$state" "$state"
printf '%s\n' '' '# By the operator.' 'offsets-retention-minutes = 1000000000' >>"$settings"
start
printf 'one\ntwo\n' | ours produce before-the-upgrade
stop

package --install "$newer"
check "the upgrade did not leave it to the operator whether it runs" service_got try-restart
check "the upgrade replaced the configuration" grep -q 'By the operator' "$settings"
start
check "records from before the upgrade are gone" \
    test "$(ours consume before-the-upgrade --from-beginning --max-messages 2)" = $'one\ntwo'
"${@//\{\}/localhost:9092}"
stop

package --remove thalweg
check "removal did not stop the service" service_got stop
check "removal left the service enabled" test ! -e "$root/enabled"
check "removal left the program" test ! -e "$root/usr/bin/thalweg"
check "removal took the data" test -e "$state/manifest.toml"
check "removal took the configuration" test -e "$settings"
package --install "$newer"
check "installed again, the service was not started" service_got start
package --purge thalweg
check "the purge left data" test ! -e "$state"
check "the purge left the configuration" test ! -e "$root/etc/thalweg"
check "the purge left the user" test -z "$(grep thalweg "$root/etc/passwd")"

check_policy
check_purge_of_mount "$state"
check_purge_of_mount "$state/disk"
echo "installed, upgraded, removed and purged"
