#!/bin/sh
# Installs swarmd from a release. Nothing is installed unless its checksum is in the release's signed manifest.
# All commands are in functions, so that a partial download of this script does nothing.
set -eu

# `cargo xtask` fills in these settings. A build without signing keys has neither a site nor keys.
release_version=
release_site=
release_keys=

usage() {
    cat <<'USAGE'
Usage: install.sh [--format FORMAT] [--keys FILE] [DIRECTORY|URL]

Installs the release in DIRECTORY or at the base URL (default: the release that contains this script).
Its manifest must be signed by one of the public keys in FILE (default: the keys in this script).

Formats (default: deb or rpm if the host has their package manager, otherwise tar):
  deb, rpm   Install the package and start the daemon
  tar        Install the archive under PREFIX (default: /usr/local)
  client     Install only the static swarmctl under PREFIX
  image      Load the container image into Docker, which does not require root

For tar and client, DESTDIR sets an alternate root directory.
USAGE
}

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

has() {
    command -v "$1" >/dev/null 2>&1
}

parse_arguments() {
    format=
    source=
    expected_version=
    while [ $# -gt 0 ]; do
        case $1 in
            -h | --help) usage; exit 0 ;;
            --format) [ $# -gt 1 ] || fail "--format requires a value"; format=$2; shift ;;
            --format=*) format=${1#*=} ;;
            --keys) [ $# -gt 1 ] || fail "--keys requires a value"; read_keys "$2"; shift ;;
            --keys=*) read_keys "${1#*=}" ;;
            -*) fail "unknown option $1: expected --format, --keys or --help" ;;
            *) [ -z "$source" ] || fail "expected one directory or URL, but also got $1"; source=$1 ;;
        esac
        shift
    done
    [ -n "$source" ] || select_default_source
    case $source in
        https://* | http://*)
            [ -n "$release_keys" ] ||
                fail "a download requires a signed release: specify --keys, or copy the directory to this host"
            ;;
        *://*) fail "unsupported URL $source: expected https:// or http://" ;;
        *) [ -d "$source" ] || fail "$source is not a directory" ;;
    esac
}

read_keys() {
    grep -qs 'BEGIN PUBLIC KEY' "$1" || fail "invalid --keys $1: expected a file with public keys in PEM format"
    release_keys=$(cat -- "$1")
}

select_default_source() {
    if [ -f "$0" ] && [ -f "$(dirname "$0")/SHA256SUMS" ]; then
        source=$(dirname "$0")
    elif [ -n "$release_site" ]; then
        source=$release_site/releases/$release_version
    else
        fail "specify the directory or base URL of a release"
    fi
    # An older release also has a valid signature.
    expected_version=$release_version
}

detect_format() {
    # An earlier installation from the archive would hide the binaries of a package.
    if [ -n "${PREFIX:-}${DESTDIR:-}" ] || [ -e /usr/local/bin/swarmd ]; then
        echo tar
    elif has apt-get && has dpkg; then
        echo deb
    elif has dnf || has yum || has zypper; then
        echo rpm
    else
        echo tar
    fi
}

# Sets $pattern to a regular expression for the name of the file to install.
select_pattern() {
    [ "$(uname -s)" = Linux ] || fail "unsupported operating system $(uname -s): expected Linux"
    architecture=$(uname -m)
    case $architecture in
        x86_64) debian_architecture=amd64 ;;
        aarch64) debian_architecture=arm64 ;;
        *) fail "unsupported architecture $architecture: expected x86_64 or aarch64" ;;
    esac
    version='[0-9][0-9A-Za-z.+~-]*'
    case $format in
        deb) pattern="swarmd_${version}_$debian_architecture\\.deb" ;;
        rpm) pattern="swarmd-$version\\.$architecture\\.rpm" ;;
        tar) pattern="swarm-$version-$architecture\\.tar\\.gz" ;;
        client) pattern="swarmctl-$version-$architecture" ;;
        image) pattern="swarmd-image-$version-$architecture\\.tar\\.gz" ;;
        *) fail "unknown format $format: expected deb, rpm, tar, client or image" ;;
    esac
}

check_host() {
    has sha256sum || fail "sha256sum is not installed"
    [ -z "$release_keys" ] || has openssl || fail "verifying the signature requires openssl: install it"
    case $format in
        deb | rpm)
            [ -z "${PREFIX:-}${DESTDIR:-}" ] || fail "PREFIX and DESTDIR require --format tar or client"
            manager=rpm
            [ "$format" = rpm ] || manager=apt-get
            has $manager || fail "$manager is not installed: use --format tar"
            ;;
        image)
            [ -z "${PREFIX:-}${DESTDIR:-}" ] || fail "PREFIX and DESTDIR require --format tar or client"
            has docker || fail "docker is not installed"
            return 0
            ;;
    esac
    [ -n "${PREFIX:-}${DESTDIR:-}" ] || [ "$(id -u)" = 0 ] || fail "installation requires root: use sudo"
}

# fetch NAME: copies a file of the release to the work directory, where other users cannot replace it.
fetch() {
    from=${source%/}/$1
    case $source in
        *://*) download "$from" "$work/$1" || fail "failed to download $from" ;;
        *) [ -f "$from" ] || fail "$from not found"; cp -- "$from" "$work/$1" ;;
    esac
}

# download URL FILE. wget is no alternative: it cannot be kept from following a redirect from HTTPS to HTTP.
download() {
    has curl || fail "downloading requires curl: install it, or copy the release to this host"
    curl --fail --silent --show-error --location --proto-redir "=https,${1%%:*}" \
        --connect-timeout 30 --speed-limit 1 --speed-time 60 --output "$2" "$1"
}

has_valid_signature() {
    # openssl reads only the first key of a file.
    count=$(echo "$release_keys" | grep -c 'BEGIN PUBLIC KEY')
    for number in $(seq "$count"); do
        echo "$release_keys" | awk -v number="$number" '/BEGIN PUBLIC KEY/ { n++ } n == number' >"$work/key.pem"
        if openssl dgst -sha256 -verify "$work/key.pem" -signature "$work/manifest.json.sig" \
            "$work/manifest.json" >/dev/null 2>&1; then
            return 0
        fi
    done
    return 1
}

# Verifies the manifest, and converts it to SHA256SUMS. The manifest has one field or file per line.
fetch_signed_checksums() {
    fetch manifest.json
    fetch manifest.json.sig
    has_valid_signature || fail "the signature of the release in $source does not match any trusted key"

    signed_version=$(sed -n 's/^"version":"\(.*\)",$/\1/p' "$work/manifest.json")
    [ -z "$expected_version" ] || [ "$signed_version" = "$expected_version" ] ||
        fail "$source contains version $signed_version: expected $expected_version"
    sed -n 's/^{"name":"\([^"]*\)",.*"sha256":"\([0-9a-f]*\)".*/\2  \1/p' "$work/manifest.json" >"$work/SHA256SUMS"
    echo "verified the signature of release $signed_version"
}

# Fetches and verifies the file that matches $pattern, and sets $file to its path.
fetch_verified() {
    if [ -n "$release_keys" ]; then
        fetch_signed_checksums
    else
        echo "this build is not signed, so only its checksum is verified"
        fetch SHA256SUMS
    fi
    entry=$(grep -E "^[0-9a-f]{64} [ *]$pattern\$" "$work/SHA256SUMS") ||
        fail "the release in $source has no $format file for $architecture"
    [ "$(echo "$entry" | wc -l)" -eq 1 ] ||
        fail "the release in $source lists several $format files for $architecture"
    name=${entry##*[ *]}
    fetch "$name"
    file=$work/$name
    actual=$(sha256sum <"$file")
    [ "${actual%% *}" = "${entry%% *}" ] ||
        fail "checksum mismatch for $name: expected ${entry%% *}, got ${actual%% *}"
    echo "verified $name"
}

install_deb() {
    DEBIAN_FRONTEND=noninteractive apt-get install --yes -o APT::Sandbox::User=root \
        -o DPkg::Lock::Timeout=120 "$file"
}

install_rpm() {
    if has dnf; then
        dnf install --assumeyes "$file"
    elif has yum; then
        yum install --assumeyes "$file"
    elif has zypper; then
        # zypper does not know the package's OpenPGP key, but the manifest has been verified.
        zypper --non-interactive --no-gpg-checks install "$file"
    else
        rpm --upgrade --replacepkgs "$file"
    fi
}

install_tar() {
    tar -xzf "$file" -C "$work"
    tree=${file%.tar.gz}
    # No package manager checks the dependencies of the archive. The shim links all of the libraries.
    if [ -z "${DESTDIR:-}" ] && has ldd && ldd "$tree/bin/swarmd-shim" 2>&1 | grep 'not found' >&2; then
        fail "swarmd requires glibc 2.34 or later, libgcc and libseccomp"
    fi
    sh "$tree/install.sh"
}

install_client() {
    directory=${DESTDIR:-}${PREFIX:-/usr/local}/bin
    mkdir -p "$directory"
    install -m 0755 "$file" "$directory/swarmctl.new"
    mv -f "$directory/swarmctl.new" "$directory/swarmctl"
    # swarmctl verifies the packages that it installs on other hosts with these keys.
    if [ -n "$release_keys" ]; then
        mkdir -p "${directory%/bin}/share/swarm"
        echo "$release_keys" >"${directory%/bin}/share/swarm/release-keys.pem"
    fi
    echo "installed $directory/swarmctl"
}

install_image() {
    docker load --input "$file"
}

main() {
    umask 022
    parse_arguments "$@"
    [ -n "$format" ] || format=$(detect_format)
    select_pattern
    check_host
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    fetch_verified
    # Standard input may be the rest of this script.
    "install_$format" </dev/null
}

main "$@"
