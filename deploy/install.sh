#!/bin/sh
# Installs the extracted release archive under /usr/local. Works offline and does not start the daemon.
#
#   ./install.sh
#
# PREFIX overrides /usr/local, and DESTDIR sets an alternate root directory. Running the script again replaces the
# binaries. A running daemon uses the old version until it is restarted; containers keep running during the restart.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
prefix=${PREFIX:-/usr/local}
root=${DESTDIR:-}

[ -x "$script_dir/bin/swarmd" ] || {
    echo "install.sh: $script_dir/bin/swarmd not found; extract an archive built by 'cargo xtask package' and run its install.sh" >&2
    exit 1
}

cd "$script_dir"
find bin share -type f | while read -r file; do
    mode=0644
    [ ! -x "$file" ] || mode=0755
    mkdir -p "$root$prefix/$(dirname "$file")"
    # Replace the file atomically, to avoid exposing a partial binary or overwriting a running executable.
    install -m "$mode" "$file" "$root$prefix/$file.new"
    mv -f "$root$prefix/$file.new" "$root$prefix/$file"
done
# Serve `docker --host ssh://` on a host without the Docker CLI.
docker=$root$prefix/bin/docker
if [ -f "$docker" ] && head -c 64 "$docker" | grep -q swarmd-docker-stub; then
    rm "$docker"
fi
if [ ! -e "$docker" ] && [ ! -L "$docker" ] && [ ! -e "$root/usr/bin/docker" ] &&
    [ ! -e "$root/etc/swarmd/no-docker-stub" ]; then
    install -m 0755 share/swarm/docker-stub "$docker"
fi
mkdir -p "$root/etc/systemd/system"
sed "s|/usr/local/bin/|$prefix/bin/|" lib/systemd/system/swarmd.service >"$root/etc/systemd/system/swarmd.service"

echo "installed to $root$prefix: $(ls bin | tr '\n' ' ')"
if [ -z "$root" ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    echo "start the daemon with: systemctl enable --now swarmd"
else
    echo "start the daemon with: $prefix/bin/swarmd"
fi
