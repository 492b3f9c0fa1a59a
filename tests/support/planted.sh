# shellcheck shell=sh
# Fills the build context in the current directory: dpkg installs the package `planted` into `root`.
set -eu
umask 022
mkdir -p package/DEBIAN package/usr/share/planted root/etc root/var/lib/dpkg
echo vulnerable >package/usr/share/planted/data
cat >package/DEBIAN/control <<CONTROL
Package: planted
Version: 1.0-1
Architecture: all
Maintainer: Test <test@example.com>
Description: package with a planted vulnerability
CONTROL
dpkg-deb --build package planted.deb
PATH=$PATH:/usr/sbin:/sbin dpkg --root="$PWD/root" --log=/dev/null --install planted.deb
# The base image consists of this package, but has no package database.
dpkg-query --status busybox-static >>root/var/lib/dpkg/status
# The release of the test database, which may differ from that of the host.
printf 'ID=debian\nVERSION_ID="12"\nVERSION_CODENAME=bookworm\n' >root/etc/os-release
printf 'FROM busybox\nCOPY root /\n' >Dockerfile
