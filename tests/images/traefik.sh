#!/bin/sh
# Builds traefik:test as a Docker archive from the tool `traefik`.
#
#   tests/images/traefik.sh OUT.tar
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -eq 1 ] || { echo "usage: traefik.sh OUT.tar" >&2; exit 2; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

root=$work/root
mkdir -p "$root/tmp" "$root/var/run"
base_etc "$root"
strip -o "$root/traefik" "$repository/target/clients/traefik"
copy_libraries / "$root/traefik" "$root"
docker_archive "$root" "$1" traefik:test '{"Entrypoint": ["/traefik"]}'
