#!/bin/sh
# Builds the test VM's initramfs from this machine's busybox and libraries, the binaries under test,
# the kernel's modules and the scripts in guest/. Called by `cargo xtask vm`.
#
#   tests/vm/pack.sh BIN_DIR TESTS KERNEL OUT BINARY...
#
# BIN_DIR contains each BINARY. TESTS is the engine's test binary, KERNEL an unpacked kernel package,
# and OUT the directory in which `initramfs` and `vmlinuz` are created.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
[ $# -gt 4 ] || { echo "usage: pack.sh BIN_DIR TESTS KERNEL OUT BINARY..." >&2; exit 2; }
bin_dir=$(cd "$1" && pwd)
tests=$(realpath "$2")
kernel=$(realpath "$3")
mkdir -p "$4"
out=$(realpath "$4")
shift 4
. "$script_dir/../../deploy/demo/archive.sh"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM
machine=$work/machine
mkdir -p "$machine"
cd "$machine"
mkdir -p bin dev etc lib/modules proc root run sbin sys tmp usr/bin usr/lib usr/local/bin \
    usr/sbin var/lib vm

busybox=$(find_busybox "$work")
cp "$busybox" bin/busybox
for applet in $("$busybox" --list); do
    [ "$applet" = busybox ] || ln -s busybox "bin/$applet"
done
# The kernel runs /sbin/modprobe to load a missing module.
ln -s ../bin/busybox sbin/modprobe

# Installs a stripped binary and its shared libraries.
add_binary() {
    strip -o "$2" "$1"
    ldd "$1" | grep -oE '/[^ ]+' | while read -r library; do
        [ -e ".$library" ] && continue
        mkdir -p ".${library%/*}"
        cp -L "$library" ".$library"
    done
}
for name in "$@"; do
    add_binary "$bin_dir/$name" "usr/local/bin/$name"
done
add_binary "$tests" vm/engine-tests
# The test binary has the build path of the shim compiled in.
mkdir -p "./$bin_dir"
ln -s /usr/local/bin/swarmd-shim "./$bin_dir/swarmd-shim"

release=$(ls "$kernel/lib/modules")
modules=lib/modules/$release
mkdir -p "$modules"
for part in net lib crypto arch fs/overlayfs drivers/block drivers/net; do
    source=$kernel/$modules/kernel/$part
    [ -d "$source" ] || continue
    mkdir -p "$modules/kernel/${part%/*}"
    cp -r "$source" "$modules/kernel/$part"
done
# The VM has no network hardware.
rm -rf "$modules"/kernel/drivers/net/ethernet "$modules"/kernel/drivers/net/wireless
find "$modules" -name '*.ko.xz' -exec xz -d {} +
for list in modules.builtin modules.order; do
    cp "$kernel/$modules/$list" "$modules/" 2>/dev/null || :
done
"$busybox" depmod -b "$machine" "$release"

printf 'root:x:0:0::/root:/bin/sh\n' >etc/passwd
printf 'root:x:0:\n' >etc/group
printf '127.0.0.1\tlocalhost\n' >etc/hosts
: >etc/resolv.conf
cp -r "$script_dir"/guest/* vm/
mv vm/init init
chmod 0755 init
sh "$script_dir/../../deploy/demo/busybox.sh" vm/busybox.tar

find . | LC_ALL=C sort >"$work/list"
# Not compressed: decompression is slow under emulation.
"$busybox" cpio -o -H newc <"$work/list" >"$out/initramfs.partial"
mv "$out/initramfs.partial" "$out/initramfs"
cp "$kernel/boot/vmlinuz-$release" "$out/vmlinuz"
