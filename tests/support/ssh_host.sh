# Turns a lab host into a machine without swarmd, and starts sshd on it. Runs in the host's mount namespace.
#
# Arguments: a directory for the host's files, the directory with the SSH keys, the extracted sudo package, and the
# parent cgroup for containers.
set -eu
dir=$1 keys=$2 sudo=$3 cgroup=$4

overlay() {
    mkdir -p "$dir/$2/upper" "$dir/$2/work" "$3"
    mount -n -t overlay overlay -o "lowerdir=$1,upperdir=$dir/$2/upper,workdir=$dir/$2/work" "$3"
}

hosts=$(cat /etc/hosts)
overlay /etc etc /etc
overlay /usr usr /usr
# The state directory cannot be on overlayfs, because it holds the upper directories of containers.
overlay /var/lib/dpkg dpkg "$dir/lib/dpkg"
mount -n --rbind "$dir/lib" /var/lib
mount -n -t tmpfs logs /var/log
umount -n /run/swarmd
rmdir /run/swarmd

# From here on, changes affect only this host.
rm -rf /etc/swarmd /etc/resolv.conf /usr/bin/swarmd* /usr/local/bin/swarm* /usr/local/share/swarm /etc/sudoers.d
echo "$hosts" >/etc/hosts
: >/etc/resolv.conf
mkdir -p /etc/swarmd /etc/sudoers.d /run/sshd
echo "cgroup-parent = \"$cgroup\"" >/etc/swarmd/config.toml

cp -a "$sudo/usr/bin/sudo" /usr/bin/
cp -a "$sudo/usr/sbin/visudo" /usr/sbin/
cp -a "$sudo/usr/libexec/sudo" /usr/libexec/
cp "$sudo/etc/pam.d/sudo" /etc/pam.d/
printf '%s\n' 'secured ALL=(ALL) ALL' 'trusted ALL=(ALL) NOPASSWD: ALL' '@includedir /etc/sudoers.d' >/etc/sudoers
chmod 440 /etc/sudoers
# fish does not understand POSIX shell syntax.
useradd --no-log-init --home-dir / --shell "$(command -v fish)" secured
useradd --no-log-init --home-dir / --shell /bin/sh trusted
useradd --no-log-init --home-dir / --shell /bin/sh unprivileged
printf '%s:correct horse\n' secured trusted unprivileged | chpasswd --crypt-method SHA512

install -m 644 "$keys/user.pub" /etc/ssh/authorized_keys
"$(command -v sshd)" -f /dev/null -h "$keys/host" -o PidFile=none -o UsePAM=no -o AllowTcpForwarding=no \
    -o AuthorizedKeysFile=/etc/ssh/authorized_keys -o PermitRootLogin=prohibit-password
