# Executes requests from standard input, one per line. The response is the output of the request, followed by a marker.
# The client waits for the marker before it sends more data, so `head` cannot read past the end of a request.

# Seconds without a request, or without a complete chunk, after which the connection is considered lost.
idle_timeout=150
sudo_rule=/etc/sudoers.d/swarmd
# Paths that did not exist before the first change.
created=''
package_was_known=''
forwarding_setting=/proc/sys/net/ipv4/ip_forward
forwarding=''

# Records the initial state. Must precede the first change.
begin() {
    for path in /var/lib/swarmd /run/swarmd /etc/swarmd /run/docker.sock "$daemon_log" "$sudo_rule"; do
        [ -e "$path" ] || [ -L "$path" ] || created="$created $path"
    done
    ! dpkg-query --listfiles swarmd >/dev/null 2>&1 || package_was_known=1
    forwarding=$(cat "$forwarding_setting")
}

# Arguments: the size of the package, the size of a chunk, and the SHA-256 checksum.
receive_package() {
    create_staging && : >"$staging/package" || return
    received=0
    while [ "$received" -lt "$1" ]; do
        length=$(($1 - received < $2 ? $1 - received : $2))
        received=$((received + length))
        echo "@@swarmctl:more" >&4
        timeout "$idle_timeout" head -c "$length" <&3 >>"$staging/package"
        # The rest of the chunk must not be interpreted as requests.
        [ "$(wc -c <"$staging/package")" = "$received" ] || {
            is_input_broken=1
            fail "the package was not received completely"
            return
        }
    done
    verify_package "$3"
}

# Arguments: the rule. The visudo of sudo-rs reads standard input only since version 0.2.11.
check_sudo_rule() (
    file=$(mktemp) || exit
    trap 'rm -f "$file"' EXIT
    echo "$1" >"$file" && visudo -c -q -f "$file"
)

# Lets the sudo user connect to the daemon without a password.
grant_access() {
    case $SUDO_USER in
    *[!A-Za-z0-9._@-]*) fail "cannot write a sudo rule for the user name '$SUDO_USER'" || return ;;
    esac
    program=$(readlink -f "$(command -v swarmctl)")
    for name in swarmd docker; do
        rule="\"$SUDO_USER\" ALL=(root) NOPASSWD: $program --host unix\\:///run/swarmd/$name.sock system dial-stdio"
        grep -qsxF "$rule" "$sudo_rule" && continue
        check_sudo_rule "$rule" || return
        (umask 337 && echo "$rule" >>"$sudo_rule") || return
    done
}

# Keeps the changes made so far.
commit() {
    installed='' enabled='' started='' joined='' created=''
}

roll_back() {
    # Fails if the join did not succeed.
    [ -z "$joined" ] || timeout 90 swarmctl --host "unix://$socket" cluster leave --force >/dev/null 2>&1
    result=0
    [ -z "$started$installed" ] || stop_daemon || return
    # The daemon enables forwarding.
    [ -z "$started$installed" ] || [ "$forwarding" != 0 ] || echo 0 >"$forwarding_setting"
    [ -z "$enabled" ] || systemctl --quiet disable swarmd.service || result=1
    case $installed in
    deb)
        # After a failed installation, the database can still be locked, but there is nothing to remove.
        if ! dpkg-query --listfiles swarmd 2>&1; then
            :
        elif [ -n "$package_was_known" ]; then
            run_dpkg --remove swarmd
        else
            run_dpkg --purge swarmd
        fi
        ;;
    rpm) ! rpm --query swarmd || rpm --erase swarmd ;;
    tar)
        [ ! -f /usr/local/share/swarm/installed-files ] || sh "$staging"/tree/*/install.sh --uninstall &&
            { [ ! -f "$staging/swarmctl" ] || { mkdir -p /usr/local/bin && mv "$staging/swarmctl" /usr/local/bin/; }; }
        ;;
    esac >/dev/null || result=1
    # Files of a daemon that was already running must remain.
    [ -n "$started$installed" ] || created=$(echo "$created" | grep -oF "$sudo_rule")
    remove_paths $created || result=1
    return $result
}

# Arguments: the marker. Sends the end of the output. Write errors are ignored, because the connection may be lost.
respond() {
    { tail -n 60 "$output_file" && printf '\n@@swarmctl:%s\n' "$1"; } >&4 2>/dev/null
}

finish() {
    trap : TERM INT
    if roll_back >"$output_file" 2>&1 </dev/null; then status=rolled-back; else status=failed; fi
    # The directory belongs to the holder of the lock.
    [ -z "$received" ] || rm -rf "$staging"
    respond "$status"
    rm -f "$output_file"
}

serve() {
    exec 3<&0 4>&1
    output_file=$(mktemp) || exit
    received='' is_input_broken=''
    # Unlike ignored signals, handlers are not inherited by the daemon.
    trap : HUP PIPE
    trap exit TERM INT
    trap finish EXIT
    respond ok
    # There is no timeout before the first request, because the user may still be logging in to other hosts.
    read -r request <&3
    # A truncated request lacks the final semicolon.
    while [ "${request%;}" != "$request" ]; do
        if eval "$request" >"$output_file" 2>&1 </dev/null; then respond ok; else respond failed; fi
        [ -z "$is_input_broken" ] || break
        request=$(timeout "$idle_timeout" head -n 1 <&3)
    done
    exit
}

serve
