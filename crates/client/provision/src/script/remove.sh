# Functions that stop and remove swarmd.

# Arguments: a pattern for the process name. Prints the IDs of such processes that listen on a socket in /run/swarmd.
listener_pids() {
    sockets=$(awk 'index($8, "/run/swarmd/") == 1 { print "socket:[" $7 "]" }' /proc/net/unix)
    [ -n "$sockets" ] || return 0
    for comm in $(grep -lsx "$1" /proc/[0-9]*/comm); do
        ! ls -l "${comm%/comm}/fd" 2>/dev/null | grep -qF "$sockets" || basename "${comm%/comm}"
    done
}

stop_daemon() {
    if has_systemd && systemctl cat swarmd.service >/dev/null 2>&1; then
        systemctl stop swarmd.service || return
        systemctl stop swarmd-shutdown.service 2>/dev/null
        systemctl reset-failed swarmd.service 2>/dev/null
    fi
    pid=$(listener_pids swarmd | head -n 1)
    [ -n "$pid" ] || ! grep -qsx swarmd "/proc/${started_pid:-0}/comm" || pid=$started_pid
    [ -n "$pid" ] || return 0
    kill "$pid"
    for attempt in $(seq 600); do
        [ -e "/proc/$pid/exe" ] || return 0
        sleep 0.1
    done
    fail "swarmd (process $pid) did not exit within 60 seconds"
}

# Unmounts everything beneath each path and deletes it.
remove_paths() {
    for path in "$@"; do
        for mount in $(awk -v dir="$path/" 'index($2, dir) == 1 { print $2 }' /proc/mounts | sort -r); do
            umount -l "$mount" || return
        done
        if awk -v dir="$path" '$2 == dir { found = 1 } END { exit !found }' /proc/mounts; then
            find "$path" -xdev -mindepth 1 -delete || return
        else
            rm -rf --one-file-system "$path" || return
        fi
    done
}

# Prints the IDs of the standalone containers.
list_containers() {
    ctl ps --all --quiet --filter is-task=false
}

remove_containers() {
    for container in $(list_containers); do
        ctl rm --force "$container" >/dev/null || return
    done
}

# Removes the user-defined networks of this node, whose firewall rules and interfaces would outlive the daemon.
# Config-only networks, with the driver null, have neither and may still be in use by a cluster network.
remove_local_networks() {
    networks=$(ctl network ls --filter scope=local --filter type=custom --format '{{.ID}} {{.Driver}}') || return
    for network in $(echo "$networks" | awk '$2 != "null" { print $1 }'); do
        ctl network rm "$network" >/dev/null || return
    done
}

# Prints how swarmd was installed.
installation_format() {
    if [ -f /usr/local/share/swarm/installed-files ]; then
        echo tar
    elif dpkg-query --listfiles swarmd >/dev/null 2>&1; then
        echo deb
    elif [ -d /var/lib/rpm ] && rpm --query swarmd >/dev/null 2>&1; then
        echo rpm
    else
        fail "swarmd was not installed from a package or in /usr/local, and must be removed manually"
    fi
}

# Succeeds only if the state directory $1 is known to have no copies that `volume ls` does not show, such as the data of a
# removed volume, or the writes that a failover has lost. A directory that cannot be listed may have some.
has_no_volume_copies() {
    entries=$(ls -A "$1/volumes") || return
    case $entries in
    *.copies*) copies=$(ls -A "$1/volumes/.copies") && [ -z "$copies" ] ;;
    esac
}

# Removes the package, and the default state directory if the daemon uses it and has no volumes. Prints what is kept.
uninstall() {
    format=$(installation_format) || fail "$format" || return
    volumes=$(ctl volume ls --local --quiet) || return
    state_dir=$(ctl info --format '{{.DockerRootDir}}') || return
    stop_daemon || return
    started='' enabled=''
    # Helper processes outlive the daemon.
    for pid in $(listener_pids 'swarmd-.*'); do
        kill "$pid"
    done
    case $format in
    tar) output=$(sh /usr/local/share/swarm/install.sh --uninstall 2>&1) ;;
    deb) output=$(run_dpkg --purge swarmd) ;;
    rpm) output=$(rpm --erase swarmd 2>&1) ;;
    esac || fail "$output" || return
    remove_paths /run/swarmd "$daemon_log" "$sudo_rule" || return
    if [ -n "$volumes" ] || ! has_no_volume_copies "$state_dir"; then
        echo "$state_dir contains volumes and was not deleted"
    elif [ "$state_dir" != /var/lib/swarmd ]; then
        echo "$state_dir is not the default state directory and was not deleted"
    else
        remove_paths /var/lib/swarmd
    fi
}
