# shellcheck shell=sh
# Shell functions that pack root filesystems into Docker archives. Sourced by the image build scripts.
# Requires only sh, GNU tar, coreutils and dpkg. Entries are sorted, owned by root and have fixed
# timestamps, so that identical content produces an identical digest.

# File modes must not depend on the caller's umask.
umask 022

# Fixed timestamp for all files and images, for reproducible builds.
epoch=2020-01-01T00:00:00Z

# Prints the host architecture as an OCI platform name.
image_arch() {
    case $(uname -m) in
        x86_64) echo amd64 ;;
        aarch64) echo arm64 ;;
        armv7l) echo arm ;;
        *) uname -m ;;
    esac
}

# find_busybox WORK: prints the path of a static busybox binary. Downloads the Debian package if it
# is not installed.
find_busybox() {
    for candidate in /bin/busybox /usr/bin/busybox; do
        if [ -x "$candidate" ] && ! ldd "$candidate" >/dev/null 2>&1; then
            echo "$candidate"
            return 0
        fi
    done
    fetch_packages "$1/debs" busybox-static || return 1
    mkdir -p "$1/busybox"
    dpkg-deb -x "$1"/debs/busybox-static_*.deb "$1/busybox" || return 1
    for candidate in "$1/busybox/bin/busybox" "$1/busybox/usr/bin/busybox"; do
        [ -x "$candidate" ] && echo "$candidate" && return 0
    done
    echo "package busybox-static does not contain bin/busybox" >&2
    return 1
}

# fetch_packages DIR NAME…: downloads Debian packages into DIR, skipping cached packages.
fetch_packages() {
    fetch_into=$1
    shift
    mkdir -p "$fetch_into"
    missing=
    for package in "$@"; do
        ls "$fetch_into/${package}"_*.deb >/dev/null 2>&1 || missing="$missing $package"
    done
    [ -z "$missing" ] && return 0
    # The first attempt is expected to fail if the package lists are missing or stale.
    # shellcheck disable=SC2086
    download_into "$fetch_into" $missing 2>/dev/null && return 0
    apt-get -q -q update >&2 || true
    # shellcheck disable=SC2086
    download_into "$fetch_into" $missing && return 0
    echo "failed to download packages:$missing; check that the Debian mirror is reachable" >&2
    return 1
}

# download_into DIR NAME…: downloads packages and moves them into DIR only when complete.
download_into() {
    download_dir=$1
    shift
    rm -rf "$download_dir/partial"
    mkdir -p "$download_dir/partial"
    # apt's unprivileged sandbox user cannot write to this directory. Downloads are still verified.
    (cd "$download_dir/partial" && apt-get -q -q -o APT::Sandbox::User=root download "$@" >&2) ||
        return 1
    mv "$download_dir"/partial/*.deb "$download_dir/"
    rmdir "$download_dir/partial"
}

# list_libraries DIR: prints the library dependencies of the packages in DIR, one per line.
list_libraries() {
    for deb in "$1"/*.deb; do
        dpkg-deb -f "$deb" Pre-Depends Depends
    done | sed 's/^[A-Za-z-]*: //' | tr ',' '\n' | sed 's/|.*//; s/(.*//; s/:any//; s/ //g' |
        grep -E '^(lib|zlib|lua)' | sort -u
}

# fetch_with_libraries DIR NAME…: downloads packages and their transitive library dependencies.
fetch_with_libraries() {
    libraries_dir=$1
    fetch_packages "$@" || return 1
    previous=
    required=$(list_libraries "$libraries_dir")
    while [ "$required" != "$previous" ]; do
        # shellcheck disable=SC2086
        fetch_packages "$libraries_dir" $required || return 1
        previous=$required
        required=$(list_libraries "$libraries_dir")
    done
}

# extract_packages DIR INTO NAME…: extracts packages and their library dependencies.
extract_packages() {
    extract_from=$1
    extract_into=$2
    shift 2
    mkdir -p "$extract_into"
    for package in "$@" $(list_libraries "$extract_from"); do
        dpkg-deb -x "$extract_from/${package}"_*.deb "$extract_into" || return 1
    done
}

# copy_binary FROM BINARY ROOT [AS]: copies a binary and its shared libraries. FROM is the directory
# containing the extracted packages. BINARY and AS are relative paths.
copy_binary() {
    install -D -m 0755 "$1/$2" "$3/${4:-$2}"
    copy_libraries "$1" "$1/$2" "$3"
}

# copy_libraries FROM BINARY ROOT: copies the dynamic loader and the shared libraries of BINARY to
# the default search path in ROOT. The loader resolves the libraries under FROM.
copy_libraries() {
    from=$(cd "$1" && pwd)
    from=${from%/}
    loader=$(find_loader "$2") || return 1
    [ -n "$loader" ] || return 0
    library_path=$(find "$from/lib" "$from/usr/lib" -maxdepth 2 -name 'lib*.so.*' -printf '%h\n' | sort -u |
        tr '\n' ':')
    "$from$loader" --library-path "$library_path" --list "$2" >"$3/.libraries" || return 1
    awk '$2 == "=>" { print $3 }' "$3/.libraries" | while read -r library; do
        case $library in
            "$from"/*) install -D -m 0644 "$library" "$3/lib/${library##*/}" ;;
            *) echo "library $library required by $2 was not found in $1" >&2; exit 1 ;;
        esac
    done || return 1
    rm "$3/.libraries"
    install -D -m 0755 "$from$loader" "$3$loader"
}

# find_loader BINARY: prints the dynamic loader path. The output is empty for a static binary.
find_loader() {
    LC_ALL=C grep -a -o -E '/lib(64|32)?/ld-[A-Za-z0-9_.-]+\.so\.[0-9]+' "$1" | head -n 1
}

# base_etc ROOT: creates a minimal /etc.
base_etc() {
    mkdir -p "$1/etc"
    printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n' \
        >"$1/etc/passwd"
    printf 'root:x:0:\nnogroup:x:65534:\n' >"$1/etc/group"
    printf 'hosts: files dns\n' >"$1/etc/nsswitch.conf"
}

# file_digest FILE
file_digest() {
    sha256sum "$1" | cut -d' ' -f1
}

# sorted_tar DIR OUT [TAR OPTION…]
sorted_tar() {
    tar_dir=$1
    tar_out=$2
    shift 2
    LC_ALL=C tar -C "$tar_dir" -cf "$tar_out" --sort=name --format=posix \
        --pax-option=exthdr.name=%d/PaxHeaders/%f,delete=atime,delete=ctime \
        --mtime="$epoch" --numeric-owner "$@" .
}

# docker_archive ROOT OUT NAME CONFIG_JSON [TAR OPTION…]: creates a single-layer image. Files are
# owned by root unless the tar options override the owner. OUT is written atomically. The architecture
# is $image_architecture if that is set.
docker_archive() {
    archive_root=$1
    archive_out=$2
    archive_name=$3
    archive_config=$4
    shift 4
    [ $# -gt 0 ] || set -- --owner=0 --group=0
    archive_work=$(mktemp -d)
    sorted_tar "$archive_root" "$archive_work/layer.tar" "$@"
    layer=$(file_digest "$archive_work/layer.tar")
    mv "$archive_work/layer.tar" "$archive_work/$layer.tar"
    printf '{"architecture":"%s","os":"linux","created":"%s","config":%s,"rootfs":{"type":"layers","diff_ids":["sha256:%s"]},"history":[{"created":"%s","created_by":"made from Debian packages"}]}' \
        "${image_architecture:-$(image_arch)}" "$epoch" "$archive_config" "$layer" "$epoch" >"$archive_work/config.json"
    config=$(file_digest "$archive_work/config.json")
    mv "$archive_work/config.json" "$archive_work/$config.json"
    printf '[{"Config":"%s.json","RepoTags":["%s"],"Layers":["%s.tar"]}]\n' \
        "$config" "$archive_name" "$layer" >"$archive_work/manifest.json"
    mkdir -p "$(dirname "$archive_out")"
    sorted_tar "$archive_work" "$archive_out.part" --owner=0 --group=0
    mv "$archive_out.part" "$archive_out"
    rm -rf "$archive_work"
}
