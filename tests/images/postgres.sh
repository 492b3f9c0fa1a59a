#!/bin/sh
# Builds postgres:test as a Docker archive from the locally installed PostgreSQL server.
#
#   tests/images/postgres.sh OUT.tar
#
# As in the official image, POSTGRES_USER, POSTGRES_PASSWORD or POSTGRES_PASSWORD_FILE, and POSTGRES_DB
# configure the user and database that are created in PGDATA on first start. The arguments of `start`
# are passed to the server.
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -eq 1 ] || { echo "usage: postgres.sh OUT.tar" >&2; exit 2; }
out=$1
bin_dir=$(find /usr/lib/postgresql -name postgres -path '*/bin/*' | sort -V | tail -n 1)
bin_dir=${bin_dir%/postgres}
version=$(basename "$(dirname "$bin_dir")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

busybox=$(find_busybox "$work") || exit 1
root=$work/root
mkdir -p "$root/bin" "$root/tmp" "$root/data" "$root/var/run/postgresql" "$root/usr/share/postgresql"
mkdir -p "$root/var/lib/postgresql/data"
install -m 0755 "$busybox" "$root/bin/busybox"
for applet in sh cat find mv rm sed; do ln -s busybox "$root/bin/$applet"; done
base_etc "$root"
echo 'postgres:x:999:999::/data:/bin/sh' >>"$root/etc/passwd"

for binary in postgres initdb psql pg_amcheck pg_basebackup pg_dump pg_isready pg_restore pgbench; do
    copy_binary / "${bin_dir#/}/$binary" "$root"
done
libraries=${bin_dir%/bin}/lib
mkdir -p "$root$libraries"
# Exclude the JIT compiler, which is larger than all other libraries combined.
find "$libraries" -maxdepth 1 -name '*.so' ! -name 'llvmjit*' -exec cp {} "$root$libraries/" \;
cp -RL "/usr/share/postgresql/$version" "$root/usr/share/postgresql/"

cat >"$root/bin/start" <<'START'
#!/bin/sh
set -eu
: "${POSTGRES_USER:=postgres}" "${POSTGRES_DB:=$POSTGRES_USER}"
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}" >/tmp/password
    initdb -U "$POSTGRES_USER" --pwfile /tmp/password --auth-local trust --auth-host scram-sha-256 \
        --wal-segsize 1 --no-sync
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    [ "$POSTGRES_DB" = postgres ] ||
        echo "CREATE DATABASE \"$POSTGRES_DB\"" | postgres --single postgres
fi
exec postgres -h '*' -c fsync=off "$@"
START
chmod 0755 "$root/bin/start"
chmod 0700 "$root/data"
docker_archive "$root" "$out" postgres:test "{
  \"User\": \"postgres\",
  \"Cmd\": [\"start\"],
  \"ExposedPorts\": {\"5432/tcp\": {}},
  \"Env\": [\"PATH=$bin_dir:/bin\", \"PGDATA=/data\"],
  \"StopSignal\": \"SIGINT\"
}" --owner=999 --group=999
