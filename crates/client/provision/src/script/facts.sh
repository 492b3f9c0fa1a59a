# Functions that inspect the host without changing it.

check_tools() {
    [ "$(uname -s)" = Linux ] || fail "the operating system is $(uname -s), but Linux is required" || return
    for tool in awk date df flock grep head sed seq setsid sha256sum timeout; do
        has "$tool" || fail "$tool is required, but is not installed" || return
    done
}

# Arguments: the time to wait in seconds. The lock is held until the script exits.
lock() {
    (umask 077 && : >>/run/swarmd-install.lock) && exec 9>>/run/swarmd-install.lock || return
    flock -w "$1" 9 || fail "another installation is in progress on this host"
}

# Arguments: a protocol, and the socket state in the notation of /proc/net. Prints hexadecimal port numbers.
bound_ports() {
    cat "/proc/net/$1" "/proc/net/${1}6" 2>/dev/null |
        awk -v state="$2" '$4 == state { sub(/.*:/, "", $2); if (!seen[$2]++) printf "%s ", $2 }'
}

free_kib() {
    df -Pk "$1" | awk 'NR == 2 { print $4 }'
}

# Prints KEY=VALUE lines. A flag is printed only if it is set.
facts() {
    echo "kernel=$(uname -r)"
    echo "architecture=$(uname -m)"
    echo "hostname=$(uname -n)"
    echo "sudo_user=${SUDO_USER:-}"
    echo "tcp_ports=$(bound_ports tcp 0A)"
    echo "udp_ports=$(bound_ports udp 07)"
    echo "free_install_kib=$(free_kib /usr/local)"
    echo "free_state_kib=$(free_kib /var/lib/swarmd 2>/dev/null | grep . || free_kib /var/lib)"
    if [ -f /sys/fs/cgroup/cgroup.controllers ] || [ -f /sys/fs/cgroup/devices/cgroup.procs ]; then
        echo cgroups=
    fi
    if ! grep -qsw memory /sys/fs/cgroup/cgroup.controllers && [ ! -f /sys/fs/cgroup/memory/memory.limit_in_bytes ]; then
        echo no_memory_controller=
    fi
    echo "glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null | sed 's/^glibc //')"
    ldconfig -p 2>/dev/null | grep -q 'libseccomp\.so\.2' && echo libseccomp=
    has_systemd && echo systemd=
    # Either tool can also be installed on a distribution that does not use it.
    dpkg-query --show libc6 >/dev/null 2>&1 && echo dpkg=
    [ -d /var/lib/rpm ] && rpm --query glibc >/dev/null 2>&1 && echo rpm=
    has swarmd && has swarmctl && echo installed=
    [ -e /var/lib/swarmd/cluster/node.json ] && echo cluster_state=
    if is_running; then
        echo running=
        for pair in hostname:Name node_id:NodeID cluster_id:ClusterID is_manager:IsManager; do
            printf '%s={{.%s}}\n' "${pair%:*}" "${pair#*:}"
        done | {
            ctl info --format "$(cat)"
        } || return
    fi
    echo "time=$(date +%s)"
}
