#!/bin/sh
# Builds busybox:latest as a Docker archive from Debian's busybox-static package.
#
#   deploy/demo/busybox.sh OUT.tar [BUSYBOX ARCHITECTURE]
#
# BUSYBOX is a static busybox for another ARCHITECTURE, such as arm64.
# The build is reproducible: the same busybox binary produces the same digest on every node.
# Tests, benchmarks and examples use this image. The download is skipped if busybox-static is
# already installed.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
. "$script_dir/archive.sh"

[ $# -eq 1 ] || [ $# -eq 3 ] || { echo "usage: busybox.sh OUT.tar [BUSYBOX ARCHITECTURE]" >&2; exit 2; }
out=$1
image_architecture=${3:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

busybox=$(find_busybox "$work") || exit 1
root=$work/root
mkdir -p "$root/bin" "$root/sbin" "$root/usr/bin" "$root/usr/sbin" "$root/etc" "$root/proc" \
    "$root/sys" "$root/dev" "$root/tmp" "$root/root" "$root/var/run" "$root/home"
chmod 1777 "$root/tmp"
chmod 0700 "$root/root"
install -m 0755 "${2:-$busybox}" "$root/bin/busybox"
for applet in $("$busybox" --list); do
    [ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"
done
base_etc "$root"
docker_archive "$root" "$out" busybox:latest '{
  "Cmd": ["sh"],
  "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]
}'
