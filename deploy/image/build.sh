#!/bin/sh
# Builds the container image of the daemon as a Docker archive, for `cargo xtask package`.
#
#   build.sh ROOT PACKAGES OUT.tar ARCHITECTURE VERSION
#
# ROOT has the daemon's files, and receives those of the Debian packages in the directory PACKAGES.
# No program of a package runs, so this needs no root, and works for any ARCHITECTURE, such as arm64.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
. "$script_dir/../demo/archive.sh"

[ $# -eq 5 ] || { echo "usage: build.sh ROOT PACKAGES OUT.tar ARCHITECTURE VERSION" >&2; exit 2; }
root=$1
packages=$2
out=$3
image_architecture=$4
version=$5

# Scanners find the packages of an image without a dpkg database in status.d.
mkdir -p "$root/var/lib/dpkg/status.d"
for package in "$packages"/*.deb; do
    dpkg-deb --extract "$package" "$root"
    dpkg-deb --field "$package" >"$root/var/lib/dpkg/status.d/$(dpkg-deb --field "$package" Package)"
done
rm -rf "$root/usr/share/info" "$root/usr/share/locale" "$root/usr/share/man"

# The scripts of the packages would create these files.
base_etc "$root"
mkdir -p "$root/etc/ssl/certs"
cat "$root"/usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
rm -rf "$root/var/run"
ln -s /run "$root/var/run"

install -m 0755 "$script_dir/entrypoint" "$root/usr/bin/swarmd-entrypoint"

# A tag cannot contain all characters of a version. The state is in a volume because overlayfs cannot
# store its upper layers in another overlayfs.
docker_archive "$root" "$out" "swarmd:$(echo "$version" | tr '+~' __)" '{
  "Entrypoint": ["tini", "--", "swarmd-entrypoint"],
  "Cmd": ["swarmd"],
  "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
  "Volumes": {"/var/lib/swarmd": {}},
  "Labels": {
    "org.opencontainers.image.title": "swarmd",
    "org.opencontainers.image.version": "'"$version"'"
  }
}'
