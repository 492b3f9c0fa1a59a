# shellcheck shell=sh
# Shell functions that build the initramfs of a test VM in the current directory. The caller sets $busybox to a
# busybox that runs on this machine, $kernel to an unpacked kernel package, and $work and $out to directories.

# create_root BUSYBOX GUEST_DIR: adds the guest's busybox and the scripts in GUEST_DIR.
create_root() {
    mkdir -p bin dev etc lib/modules proc root run sbin sys tmp usr/bin usr/lib usr/local/bin \
        usr/sbin var/lib vm

    cp "$1" bin/busybox
    for applet in $("$busybox" --list); do
        [ "$applet" = busybox ] || ln -s busybox "bin/$applet"
    done
    # The kernel runs /sbin/modprobe to load a missing module.
    ln -s ../bin/busybox sbin/modprobe

    printf 'root:x:0:0::/root:/bin/sh\n' >etc/passwd
    printf 'root:x:0:\n' >etc/group
    printf '127.0.0.1\tlocalhost\n' >etc/hosts
    : >etc/resolv.conf
    cp -r "$2"/* vm/
    mv vm/init init
    chmod 0755 init
}

add_modules() {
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
    "$busybox" depmod -b "$PWD" "$release"
}

# Writes `initramfs` and `vmlinuz` to $out. Requires add_modules.
write_boot_files() {
    find . | LC_ALL=C sort >"$work/list"
    # Not compressed: decompression is slow under emulation.
    "$busybox" cpio -o -H newc <"$work/list" >"$out/initramfs.partial"
    mv "$out/initramfs.partial" "$out/initramfs"
    # Newer packages have the image next to the modules.
    cp "$(find "$kernel" -type f -name 'vmlinuz*' | head -n 1)" "$out/vmlinuz"
}
