# Functions for repositories.rs. The package managers print to stderr, so that stdout has only the results.

release() {
    $XTASK release --keys publisher/keys.pem --output site --compression 1 $SETTINGS "$@"
}

serve() {
    busybox httpd -p 127.0.0.1:80 -h "$1"
}

# Creates the site `modified`. It shares its files with the original, so they must be replaced instead of written.
copy_site() {
    rm -rf modified
    cp -a --link site modified
}

# Changes some bytes, but not the size.
corrupt() {
    cp "$1" corrupt.tmp
    printf modified | dd of=corrupt.tmp bs=1 seek=$(($(stat -c %s "$1") / 2)) conv=notrunc status=none
    mv corrupt.tmp "$1"
}

# Creates the site `modified`, which is consistent but signed by another key.
forge_site() {
    if [ ! -d forged ]; then
        $XTASK release --keys attacker/keys.pem --output forged --compression 0 $SETTINGS \
            --bin-dir stubs/* --version 1.1.0 --format deb --format rpm
    fi
    rm -rf modified
    cp -a --link forged modified
}

# The clients have the publisher's key. They do not look for it below their root, so their configuration is adjusted.
install_keyring() {
    install -D -m 0644 site/swarm-archive-keyring.asc "$root/usr/share/keyrings/swarm-archive-keyring.asc"
}

create_apt_root() {
    root=$PWD/apt-root
    rm -rf "$root"
    for dir in etc/apt/apt.conf.d etc/apt/preferences.d etc/apt/sources.list.d var/log/apt \
        var/cache/apt/archives/partial var/lib/apt/lists/partial var/lib/dpkg/info var/lib/dpkg/updates; do
        mkdir -p "$root/$dir"
    done
    printf '%s\n' 'Package: libraries' 'Status: install ok installed' 'Version: 1' 'Architecture: all' \
        'Maintainer: a' 'Description: b' 'Provides: libc6 (= 99), libgcc-s1, libseccomp2' >"$root/var/lib/dpkg/status"

    # `Dir` also hides this machine's configuration and hooks. The root has no shell, so dpkg cannot chroot into it.
    cat >apt.conf <<CONFIG
Dir "$root";
Dir::State::status "$root/var/lib/dpkg/status";
APT::Sandbox::User "root";
Acquire::Retries "0";
DPkg::Options { "--root=$root"; "--log=$root/var/log/dpkg.log"; "--force-script-chrootless"; "--force-unsafe-io"; };
CONFIG

    install_keyring
    curl -fsS http://127.0.0.1/swarm.sources | sed "s|^Signed-By: |&$root|" >"$root/etc/apt/sources.list.d/swarm.sources"
}

apt_get() {
    LC_ALL=C APT_CONFIG=$PWD/apt.conf apt-get --yes "$@" >&2
}

apt_version() {
    dpkg-query --admindir=apt-root/var/lib/dpkg --show --showformat='${Version}\n' swarmd
}

# The root has BusyBox for the scriptlets, and a package that claims to provide the libraries.
create_dnf_root() {
    root=$PWD/dnf-root
    rm -rf "$root"
    mkdir -p "$root/bin" "$root/dev" "$root/etc/yum.repos.d"
    cp /bin/busybox "$root/bin/"
    for name in sh cat cp grep head rm; do ln -s busybox "$root/bin/$name"; done

    if [ ! -f libraries.rpm ]; then
        {
            printf '%s\n' 'Name: libraries' 'Version: 1' 'Release: 1' 'Summary: a' 'License: b'
            rpm --query --requires --nosignature --package site/releases/*/*.rpm |
                grep -v '^rpmlib\|^config' | sed 's/^/Provides: /'
            printf '%s\n' '%description' '%files'
        } >libraries.spec
        rpmbuild -bb --quiet -D "_topdir $PWD/rpmbuild" -D "_rpmdir $PWD" -D '_rpmfilename libraries.rpm' libraries.spec >&2
    fi
    rpm --root "$root" --install libraries.rpm >&2

    echo "[main]" >dnf.conf
    install_keyring
    curl -fsS http://127.0.0.1/swarm.repo | sed "s|^gpgkey=file://|&$root|" >"$root/etc/yum.repos.d/swarm.repo"
}

run_dnf() {
    LC_ALL=C dnf --assumeyes --noplugins --config="$PWD/dnf.conf" --installroot="$PWD/dnf-root" --releasever=1 \
        --setopt=reposdir="$PWD/dnf-root/etc/yum.repos.d" --setopt=retries=1 "$@" >&2
}

dnf_version() {
    rpm --root "$PWD/dnf-root" --query --queryformat '%{VERSION}\n' swarmd
}
