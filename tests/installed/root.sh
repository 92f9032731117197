# shellcheck shell=bash
# Sourced: a root folder of a test's own, with programs of this machine.

# The programs and the libraries that they need.
copy_programs() { # root folder, programs
    local root=$1 tool path library
    shift
    mkdir -p "$root/bin" "$root/usr/sbin" "$root/usr/local/bin" "$root/etc" "$root/proc" \
        "$root/dev" "$root/sys" "$root/tmp"
    chmod 1777 "$root/tmp"
    for tool in "$@"; do
        path=$(type -P "$tool") || { echo "there is no $tool here"; return 1; }
        cp -L "$path" "$root/bin/$tool"
        copy_libraries "$root" "$path"
    done
}

copy_libraries() { # root folder, program
    local library
    for library in $(ldd "$2" 2>/dev/null | grep -o '/[^ ]*'); do
        [ -e "$1$library" ] || cp -L --parents "$library" "$1"
    done
    # Only this tells the loader of a library outside its default folders, such as a newer GCC's.
    cp --parents /etc/ld.so.cache "$1"
}

# What every container and every machine has. They go with the mount namespace.
mount_kernel() { # root folder
    mount -t proc proc "$1/proc"
    mount --rbind /dev "$1/dev"
    mount --rbind /sys "$1/sys"
}

check() { # what is wrong if the command fails, command
    local wrong=$1
    shift
    "$@" || { echo "$wrong"; exit 1; }
}

wait_for_line() { # pattern, file, the process that writes it
    local tries=0
    until grep -qE "$1" "$2"; do
        kill -0 "$3" 2>/dev/null || { echo "it ended before it said: $1"; return 1; }
        [ $((tries += 1)) -lt 600 ] || { echo "not within 30 s: $1"; return 1; }
        sleep 0.05
    done
}

# For a trap at the end of the test.
show_log_of_failure() { # file
    [ $? = 0 ] || [ ! -f "$1" ] || sed 's/^/| /' "$1"
}
