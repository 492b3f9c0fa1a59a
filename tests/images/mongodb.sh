#!/bin/sh
# Builds mongodb:test as a Docker archive, from the tool `mongodb` of xtask and BusyBox.
#
#   tests/images/mongodb.sh OUT.tar
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -eq 1 ] || { echo "usage: mongodb.sh OUT.tar" >&2; exit 2; }
tool=$repository/target/clients/mongodb
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

root=$work/root
mkdir -p "$root/bin" "$root/lib" "$root/tmp" "$root/data/db"
install -m 0755 "$(find_busybox "$work")" "$root/bin/busybox"
for applet in $("$root/bin/busybox" --list); do
    [ -e "$root/bin/$applet" ] || ln -s busybox "$root/bin/$applet"
done
base_etc "$root"
echo 'mongodb:x:999:999::/data/db:/bin/sh' >>"$root/etc/passwd"

for binary in mongod mongodump mongoexport mongoimport mongorestore; do
    install -m 0755 "$tool/bin/$binary" "$root/bin/$binary"
    ldd "$tool/bin/$binary" | awk '$2 == "=>" { print $3 }' | xargs -r cp -L -t "$root/lib"
done
loader=$(find_loader "$tool/bin/mongod")
install -D -m 0755 "$loader" "$root$loader"

docker_archive "$root" "$1" mongodb:test '{"Env": ["PATH=/bin"]}' --owner=999 --group=999
