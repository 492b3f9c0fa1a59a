#!/bin/sh
# Builds the initramfs of the arm64 VM. Called by `cargo xtask vm arm64`.
#
#   tests/vm/arm64/pack.sh RELEASE SYSTEM ARMHF OUT
#
# All arguments are absolute paths. RELEASE is a release directory. SYSTEM contains the unpacked arm64 packages of the
# kernel, the programs and the libraries, and ARMHF the 32-bit busybox. `initramfs` and `vmlinuz` are created in OUT.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
[ $# -eq 4 ] || { echo "usage: pack.sh RELEASE SYSTEM ARMHF OUT" >&2; exit 2; }
kernel=$2
out=$4
demo=$script_dir/../../../deploy/demo
. "$demo/archive.sh"
. "$script_dir/../initramfs.sh"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM
mkdir "$work/machine"
cd "$work/machine"

busybox=$(find_busybox "$work")
create_root "$2/bin/busybox" "$script_dir/../guest"
cp "$script_dir/suite.sh" vm/suites/arm64.sh
for directory in "$2/lib" "$2/usr/lib"; do
    find "$directory/aarch64-linux-gnu" -maxdepth 1 -name '*.so*' -exec cp -P -t lib {} +
done
cp "$2/usr/bin/install" bin/
mkdir vm/release
find "$1" -type f ! -name '*-debug.tar.gz' -exec cp -t vm/release {} +
sh "$demo/busybox.sh" vm/busybox-arm.tar "$3/bin/busybox" arm
sh "$demo/busybox.sh" vm/busybox.tar "$2/bin/busybox" arm64
add_modules
write_boot_files
