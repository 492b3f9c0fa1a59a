#!/bin/sh
# Builds databases:test as a Docker archive, with PostgreSQL, MariaDB, Redis, SQLite and BusyBox.
#
#   tests/images/databases.sh OUT.tar
#
# PostgreSQL is the locally installed one. The others come from the tool `databases` of xtask.
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -eq 1 ] || { echo "usage: databases.sh OUT.tar" >&2; exit 2; }
tool=$repository/target/clients/databases
postgres=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 | sort -V | tail -n 1)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

root=$work/root
mkdir -p "$root/bin" "$root/lib" "$root/tmp" "$root/data" "$root/var/run/postgresql" "$root/run/mysqld"
install -m 0755 "$(find_busybox "$work")" "$root/bin/busybox"
for applet in $("$root/bin/busybox" --list); do
    [ -e "$root/bin/$applet" ] || ln -s busybox "$root/bin/$applet"
done
base_etc "$root"
echo 'postgres:x:999:999::/data:/bin/sh' >>"$root/etc/passwd"

for binary in postgres initdb psql pg_basebackup; do
    copy_binary / "${postgres#/}/bin/$binary" "$root"
done
mkdir -p "$root$postgres/lib" "$root/usr/share/postgresql"
find "$postgres/lib" -maxdepth 1 -name '*.so' ! -name 'llvmjit*' -exec cp {} "$root$postgres/lib/" \;
cp -RL "/usr/share/postgresql/${postgres##*/}" "$root/usr/share/postgresql/"

# The tool lacks the libraries that every Debian system has.
libraries=$(find "$tool" -name 'lib*.so.*' -printf '%h\n' | sort -u | tr '\n' ':')
for binary in sbin/mariadbd bin/mariadb bin/mariadb-backup bin/mbstream bin/my_print_defaults \
    bin/redis-cli bin/redis-server bin/sqlite3; do
    install -D -m 0755 "$tool/usr/$binary" "$root/usr/$binary"
    LD_LIBRARY_PATH=$libraries ldd "$tool/usr/$binary" >"$work/libraries"
    if grep 'not found' "$work/libraries" >&2; then exit 1; fi
    awk '$2 == "=>" { print $3 }' "$work/libraries" | xargs cp -L -t "$root/lib"
done
cp "$tool/usr/bin/mariadb-install-db" "$root/usr/bin/"
cp -RL "$tool/usr/share/mysql" "$root/usr/share/"

docker_archive "$root" "$1" databases:test "{
  \"User\": \"postgres\",
  \"Env\": [\"PATH=$postgres/bin:/usr/sbin:/usr/bin:/bin\"]
}" --owner=999 --group=999
