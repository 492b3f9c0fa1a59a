#!/bin/sh
# Builds swarm/registry:debian as a Docker archive from Debian's docker-registry package.
#
#   deploy/demo/registry.sh OUT.tar
#
# This script is embedded in swarmctl for `swarmctl registry create`. The download is skipped if
# docker-registry is already installed.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
. "$script_dir/archive.sh"

[ $# -eq 1 ] || { echo "usage: registry.sh OUT.tar" >&2; exit 2; }
out=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

packages=/
if [ ! -x /usr/bin/docker-registry ]; then
    fetch_with_libraries "$work/debs" docker-registry || exit 1
    packages=$work/packages
    extract_packages "$work/debs" "$packages" docker-registry
fi
root=$work/root
mkdir -p "$root/dev" "$root/proc" "$root/sys" "$root/tmp" "$root/var/lib/registry"
chmod 1777 "$root/tmp"
base_etc "$root"
# A pull-through cache verifies its upstream registry with the CA certificates of this host.
ca_bundle=/etc/ssl/certs/ca-certificates.crt
[ ! -f "$ca_bundle" ] || install -D -m 0644 "$ca_bundle" "$root$ca_bundle"
copy_binary "$packages" usr/bin/docker-registry "$root"
docker_archive "$root" "$out" swarm/registry:debian '{
  "Entrypoint": ["docker-registry"],
  "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
  "ExposedPorts": {"5000/tcp": {}},
  "Volumes": {"/var/lib/registry": {}}
}'
