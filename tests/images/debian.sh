#!/bin/sh
# Builds a stand-in for the official image debian:trixie-slim. Requires root and mmdebstrap.
#
#   tests/images/debian.sh OUT_FILE
#
# A lab has no route to a package repository. The image therefore contains one with the packages that
# the template postgres-ha installs, so that the template's Dockerfile runs unchanged. PostgreSQL 15 of Debian 12
# is the starting point of a major upgrade.
set -eu
[ $# -eq 1 ] || { echo "usage: debian.sh OUT_FILE" >&2; exit 2; }
out=$1

repository=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=/dev/null
. "$repository/deploy/demo/archive.sh"
packages=$(sed -n 's/^ARG PACKAGES="\(.*\)"$/\1/p' "$repository/deploy/templates/postgres-ha/Dockerfile")
# shellcheck disable=SC2016 # apt expands the variable.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT INT TERM
root=$work/root

cat >"$work/add-repository" <<SCRIPT
set -eu
mkdir -p /packages/partial
apt-get install --yes --no-install-recommends --download-only -o Dir::Cache::Archives=/packages \
    $packages postgresql-15 postgresql-17
cd /packages
for download in *.deb; do
    file=\${download%%_*}.deb
    mv "\$download" "\$file"
    dpkg-deb --field "\$file"
    printf 'Filename: ./%s\nSize: %s\n' "\$file" "\$(stat -c %s "\$file")"
    printf 'SHA256: %s\n\n' "\$(sha256sum "\$file" | cut -d ' ' -f 1)"
done >Packages
echo 'deb [trusted=yes] file:/packages ./' >/etc/apt/sources.list
SCRIPT

# The excluded files are those of the JIT compiler, which would double the size of the images.
unshare --mount mmdebstrap --quiet --mode=root --variant=apt \
    --dpkgopt=force-unsafe-io \
    --dpkgopt='path-exclude=/usr/share/doc/*' \
    --dpkgopt='path-exclude=/usr/share/locale/*' \
    --dpkgopt='path-exclude=/usr/lib/*/libLLVM*' \
    --dpkgopt='path-exclude=/usr/lib/*/libz3*' \
    --dpkgopt='path-exclude=/usr/lib/postgresql/*/lib/llvmjit*' \
    --dpkgopt='path-exclude=/usr/lib/postgresql/*/lib/bitcode/*' \
    --customize-hook="chroot \"\$1\" sh <'$work/add-repository' >/dev/null" \
    trixie "$root" "deb $mirror trixie main" "deb $mirror bookworm main"

# As in the official image, packages start no services.
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
chmod +x "$root/usr/sbin/policy-rc.d"
find "$root/dev" -mindepth 1 -delete

docker_archive "$root" "$out" debian:trixie-slim \
    '{"Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}' --numeric-owner
