#!/bin/sh
# Builds the initramfs of a VM that runs the tests of the fast path. Called by `cargo xtask vm kernels`.
#
#   tests/vm/kernels/pack.sh TESTS KERNEL SYSTEM OUT
#
# All arguments are absolute paths. TESTS is the test binary. KERNEL and SYSTEM contain the unpacked packages of the
# kernel, and of busybox and the libraries. `initramfs` and `vmlinuz` are created in OUT.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
[ $# -eq 4 ] || { echo "usage: pack.sh TESTS KERNEL SYSTEM OUT" >&2; exit 2; }
kernel=$2
out=$4
. "$script_dir/../../../deploy/demo/archive.sh"
. "$script_dir/../initramfs.sh"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM
mkdir "$work/machine"
cd "$work/machine"

busybox=$(find_busybox "$work")
create_root "$(find "$3" -type f -path '*bin/busybox')" "$script_dir/../guest"
cp "$script_dir/suite.sh" vm/suites/kernels.sh
find "$3" -regex '.*-linux-gnu/[^/]*\.so[^/]*' -exec cp -P -t lib {} +
ln -s lib lib64
cp "$1" vm/network-tests

ln -sfn usr/lib "$kernel/lib"
add_modules
write_boot_files
