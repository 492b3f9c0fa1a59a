#!/bin/sh
# Installs the extracted release archive under /usr/local. Works offline and does not start the daemon.
#
#   ./install.sh
#   /usr/local/share/swarm/install.sh --uninstall
#
# PREFIX overrides /usr/local, and DESTDIR sets an alternate root directory. Running the script again replaces the
# binaries. A running daemon uses the old version until it is restarted; containers keep running during the restart.
#
# --uninstall stops the systemd service and removes the installed files. It does not delete data, and does not stop
# containers or the processes that serve them, such as the HTTP proxy. Run `swarmctl cluster leave` first.
set -eu
# The created directories must be accessible to all users.
umask 022
script_dir=$(cd "$(dirname "$0")" && pwd)
root=${DESTDIR:-}
prefix=/usr/local
if [ -f "$script_dir/installed-files" ]; then
    prefix=${script_dir%/share/swarm}
    prefix=${prefix#"$root"}
fi
prefix=${PREFIX:-$prefix}
# Lists the installed files and the created directories, which end with a slash. A path is recorded before it is
# created, so that an interrupted installation can be removed.
manifest=$root$prefix/share/swarm/installed-files
docker=$root$prefix/bin/docker

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

has_systemd() {
    [ -z "$root" ] && [ -d /run/systemd/system ]
}

record() {
    grep -qxF "$1" "$manifest" || echo "$1" >>"$manifest"
}

# Prints the directory $1 and its ancestors, as far as they do not exist.
missing_directories() {
    dir=$1
    while [ "$dir" != / ] && [ "$dir" != . ] && [ ! -d "$root$dir" ]; do
        echo "$dir/"
        dir=$(dirname "$dir")
    done
}

# Installs the file $2 at the path $3 with the mode $1.
install_file() {
    if [ ! -d "$root${3%/*}" ]; then
        missing_directories "${3%/*}" >>"$manifest"
        mkdir -p "$root${3%/*}"
    fi
    record "$3"
    # Replace the file atomically, to avoid exposing a partial binary or overwriting a running executable.
    install -m "$1" "$2" "$root$3.new"
    mv -f "$root$3.new" "$root$3"
}

# Installs the definition $1 of the cluster ports as $2, if the firewall that reads it is installed.
install_firewall_file() {
    if [ -f "share/swarm/$1" ] && [ -d "$root$(dirname "$2")" ]; then
        install_file 0644 "share/swarm/$1" "$2"
    fi
}

remove_docker_stub() {
    if [ -f "$docker" ] && head -c 64 "$docker" | grep -q swarmd-docker-stub; then
        rm "$docker"
    fi
}

install_all() {
    [ -f "$script_dir/bin/swarmd" ] ||
        fail "$script_dir/bin/swarmd not found; extract an archive built by 'cargo xtask package' and run its install.sh"
    cd "$script_dir"
    created=$(missing_directories "$prefix/share/swarm")
    mkdir -p "$root$prefix/share/swarm"
    echo "$created" >>"$manifest"
    install_file 0755 install.sh "$prefix/share/swarm/install.sh"
    # `test -x` is always false on a noexec mount, such as /tmp on a hardened host.
    find bin share -type f -perm -100 | while read -r file; do
        install_file 0755 "$file" "$prefix/$file"
    done
    find bin share -type f ! -perm -100 | while read -r file; do
        install_file 0644 "$file" "$prefix/$file"
    done
    install_firewall_file ufw-profile /etc/ufw/applications.d/swarmd
    install_firewall_file firewalld-service.xml /etc/firewalld/services/swarmd.xml
    # Serve `docker --host ssh://` on a host without the Docker CLI.
    remove_docker_stub
    if [ ! -e "$docker" ] && [ ! -L "$docker" ] && [ ! -e "$root/usr/bin/docker" ] &&
        [ ! -e "$root/etc/swarmd/no-docker-stub" ]; then
        install -m 0755 share/swarm/docker-stub "$docker"
    fi
    for unit in lib/systemd/system/*; do
        installed=/etc/systemd/system/${unit##*/}
        install_file 0644 "$unit" "$installed"
        sed -i "s|/usr/local/bin/|$prefix/bin/|" "$root$installed"
    done

    echo "installed to $root$prefix: $(ls bin | tr '\n' ' ')"
    if has_systemd; then
        systemctl daemon-reload
        echo "start the daemon with: systemctl enable --now swarmd"
    else
        echo "start the daemon with: $prefix/bin/swarmd"
    fi
}

uninstall_all() {
    [ -f "$manifest" ] || fail "no installation found in $root$prefix; set PREFIX to the directory it was installed in"
    if has_systemd && [ -f /etc/systemd/system/swarmd.service ]; then
        systemctl disable --now swarmd.service
        systemctl stop swarmd-shutdown.service
    fi
    remove_docker_stub
    # In reverse order, the contents of a directory precede it.
    paths=$(LC_ALL=C sort -ru "$manifest")
    echo "$paths" | grep '[^/]$' | while read -r file; do
        rm -f "$root$file" "$root$file.new"
    done
    rm "$manifest"
    echo "$paths" | grep '/$' | while read -r dir; do
        rmdir "$root$dir" 2>/dev/null || true
    done
    if has_systemd; then
        systemctl daemon-reload
    fi
    echo "uninstalled from $root$prefix"
    [ ! -d "$root/var/lib/swarmd" ] || echo "$root/var/lib/swarmd contains volumes and cluster state and was not deleted"
}

case "$*" in
"") install_all ;;
--uninstall) uninstall_all ;;
*) fail "invalid arguments '$*': expected none, or --uninstall" ;;
esac
