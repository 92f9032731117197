#!/usr/bin/env bash
# Installs the .rpm in a root folder, upgrades it over data and an edited configuration, removes it.
#
#   rpm.sh FOLDER PACKAGE.rpm
#
# FOLDER is made. Programs are Debian's, so nothing is said about what Fedora has. It takes root.
set -euo pipefail

if [ "${1:-}" != --inside ]; then
    exec unshare --mount --pid --fork --kill-child -- "$0" --inside "$@"
fi
# shellcheck source=tests/installed/root.sh
. "$(dirname "$0")/root.sh"
root=$2 package=$3
settings=$root/etc/thalweg/thalweg.toml

# Debian's rpm warns of itself each time.
rpm_in_root() { rpm --root "$root" --nodeps "$@" 2>&1 | grep -v '^rpm: ' || true; }

copy_programs "$root" sh getent useradd
echo 'root:x:0:0::/:/bin/sh' >"$root/etc/passwd"
echo 'root:x:0:' >"$root/etc/group"
cp /etc/login.defs "$root/etc/"
mount_kernel "$root"

for owner in 'user(thalweg)' 'group(thalweg)'; do
    check "it does not provide $owner, which rpm 4.19 and later make it require" \
        grep -qxF "$owner" <(rpm -qp --provides "$package")
done

rpm_in_root --install "$package"
copy_libraries "$root" "$root/usr/bin/thalweg"
chroot "$root" /usr/bin/thalweg --version
owner=$(sed -n 's/^thalweg:[^:]*:\([0-9]*\):.*/\1/p' "$root/etc/passwd")
check "its directory is not its user's" test "$(stat -c %u "$root/var/lib/thalweg")" = "$owner"
check "it lacks the manual" cmp {.,"$root/usr/share/doc/thalweg"}/src/docs/install.md

echo '# By the operator.' >>"$settings"
touch "$root/var/lib/thalweg/records"
rpm_in_root --upgrade --force "$package"
check "the upgrade replaced the configuration" grep -q 'By the operator' "$settings"

rpm_in_root --erase thalweg
check "removal left the program" test ! -e "$root/usr/bin/thalweg"
check "removal took the data" test -e "$root/var/lib/thalweg/records"
check "removal took the edited configuration" test -e "$settings.rpmsave"
echo "installed, upgraded and removed"
