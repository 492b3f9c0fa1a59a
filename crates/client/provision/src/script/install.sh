# Functions that install swarmd, start it and join a cluster. Each sets a variable before it changes the host, which
# tells `roll_back` what to undo.
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
umask 022
cd /
socket=/run/swarmd/swarmd.sock
daemon_log=/var/log/swarmd.log
# Unlike the temporary directories, this location permits running the extracted binaries.
staging=/usr/local/.swarmd-install
installed='' enabled='' started='' started_pid='' joined=''

fail() {
    echo "$*"
    return 1
}

has() {
    command -v "$1" >/dev/null
}

has_systemd() {
    [ -d /run/systemd/system ]
}

ctl() {
    swarmctl --host "unix://$socket" "$@"
}

is_running() {
    timeout 30 swarmctl --host "unix://$socket" info --format '{{.State}}' >/dev/null 2>&1
}

create_staging() {
    rm -rf "$staging" && mkdir -m 700 "$staging"
}

# Arguments: the expected SHA-256 checksum of the staged package.
verify_package() {
    actual=$(sha256sum <"$staging/package") || return
    [ "${actual%% *}" = "$1" ] || fail "the package has the SHA-256 checksum ${actual%% *}, expected $1"
}

# Runs dpkg, and prints its output only if it fails.
run_dpkg() {
    # Exit code 2 includes a locked database, which is common while a machine runs its automatic updates.
    for attempt in $(seq 60); do
        dpkg_output=$(DEBIAN_FRONTEND=noninteractive dpkg "$@" 2>&1) && return
        [ "$?" = 2 ] || break
        sleep 2
    done
    fail "$dpkg_output"
}

install_deb() {
    installed=deb
    run_dpkg --force-confold --install "$staging/package"
}

install_rpm() {
    installed=rpm
    rpm --upgrade "$staging/package"
}

install_tar() {
    mkdir "$staging/tree" && tar -x -o -f "$staging/package" -C "$staging/tree" || return
    set -- "$staging"/tree/*/install.sh
    [ -f "$1" ] || fail "the archive does not contain install.sh" || return
    # Detects a wrong architecture and missing or outdated libraries.
    "${1%/*}/bin/swarmd" --version >/dev/null || fail "swarmd from the package does not run on this host" || return
    [ ! -e /usr/local/bin/swarmctl ] || cp -p /usr/local/bin/swarmctl "$staging/swarmctl" || return
    installed=tar
    sh "$1"
}

start_daemon() {
    if has_systemd && ! systemctl --quiet is-enabled swarmd.service; then
        enabled=1
        systemctl --quiet enable swarmd.service || return
    fi
    ! is_running || return 0
    started=1
    if has_systemd; then
        # The unit reports readiness, so this returns when the daemon responds.
        systemctl start swarmd.service || fail "$(journalctl --unit swarmd --lines 8 --output cat)"
    else
        start_in_background
    fi
}

start_in_background() {
    (umask 077 && : >>"$daemon_log") || return
    started_pid=$(
        ulimit -n 1048576 2>/dev/null
        env -i PATH="$PATH" setsid -f sh -c 'echo $$; exec "$@" >>"$0" 2>&1' "$daemon_log" \
            "$(command -v swarmd)" --default-docker-api-socket /run/docker.sock \
            </dev/null 3>&- 4>&- 9>&-
    ) || return
    deadline=$(($(date +%s) + 60))
    until is_running; do
        if [ ! -e "/proc/$started_pid/exe" ] || [ "$(date +%s)" -ge "$deadline" ]; then
            fail "the daemon exited or does not respond: $(tail -n 8 "$daemon_log")"
            return
        fi
        sleep 0.2
    done
}

# Must precede joining or creating a cluster. A daemon that was just started can resume a membership from a configured
# state directory, and `roll_back` must never end that membership.
expect_membership() {
    state=$(ctl info --format '{{.State}}') || return
    [ "$state" = inactive ] || fail "swarmd on this host is already a member of a cluster (state: $state)" || return
    joined=1
}

# Arguments: the token, followed by the arguments of `swarmctl join`. printf is a shell builtin, so the token does not
# appear in the arguments of any process.
join_cluster() {
    expect_membership || return
    token=$1
    shift
    printf '%s\n' "$token" | ctl join --token-file - "$@"
}
