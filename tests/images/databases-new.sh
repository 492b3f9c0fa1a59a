#!/bin/sh
# Builds mysql:test or postgres:18 as a Docker archive, from the tool `databases-new` of xtask.
# Debian 12 has neither program. The paths and variables are those of the official images.
#
#   tests/images/databases-new.sh DIR/mysql.tar
#   tests/images/databases-new.sh DIR/postgres-18.tar
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -eq 1 ] || { echo "usage: databases-new.sh DIR/{mysql,postgres-18}.tar" >&2; exit 2; }
tool=$repository/target/clients/databases-new
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM
root=$work/root

# add_base USER: creates the shell and the server's user.
add_base() {
    mkdir -p "$root/bin" "$root/lib" "$root/usr/local/lib" "$root/usr/local/share"
    install -d -m 1777 "$root/tmp"
    install -m 0755 "$(find_busybox "$work")" "$root/bin/busybox"
    for applet in $("$root/bin/busybox" --list); do
        [ -e "$root/bin/$applet" ] || ln -s busybox "$root/bin/$applet"
    done

    base_etc "$root"
    echo "$1:x:999:999::/:/bin/sh" >>"$root/etc/passwd"
    echo "$1:x:999:" >>"$root/etc/group"
}

# add_programs NAME…: copies programs with their libraries and the dynamic loader.
add_programs() {
    for program; do
        install -D -m 0755 "$tool/bin/$program" "$root/usr/local/bin/$program"
        ldd "$tool/bin/$program" >"$work/libraries"
        if grep 'not found' "$work/libraries" >&2; then exit 1; fi
        awk '$2 == "=>" { print $3 }' "$work/libraries" | xargs cp -L -u -t "$root/lib"
    done

    loader=$(find_loader "$tool/bin/$1")
    install -D -m 0755 "$loader" "$root$loader"
}

build_mysql() {
    name=mysql:test
    add_base mysql
    add_programs mysqld mysql mysqladmin mysqldump
    cp -R "$tool/share/mysql" "$root/usr/local/share/"
    mkdir -p "$root/usr/local/lib/plugin" "$root/var/lib/mysql"
    cp "$tool/lib/plugin/component_reference_cache.so" "$root/usr/local/lib/plugin/"

    printf '[mysqld]\nbasedir=/usr/local\ndatadir=/var/lib/mysql\nuser=mysql\n' >"$root/etc/my.cnf"
    config='"Env": ["PATH=/usr/local/bin:/bin"]'
}

build_postgres() {
    name=postgres:18
    add_base postgres
    add_programs postgres initdb pg_isready psql vacuumdb
    cp "$tool/lib/plpgsql.so" "$tool/lib/dict_snowball.so" "$root/usr/local/lib/"
    (cd "$tool/share" && cp -R -t "$root/usr/local/share" ./*.bki ./*.sample ./*.sql ./*.txt \
        extension timezonesets tsearch_data)
    mkdir -p "$root/var/lib/postgresql"

    cat >"$root/bin/docker-entrypoint.sh" <<'START'
#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA"
    chown 999:999 "$PGDATA"
    exec start-stop-daemon -S -c 999:999 -p /none -x "$0"
fi

if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "${POSTGRES_PASSWORD:?}" >/tmp/password
    initdb --pwfile /tmp/password --auth trust --no-sync
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -h '*'
START
    chmod 0755 "$root/bin/docker-entrypoint.sh"

    config='"Entrypoint": ["docker-entrypoint.sh"], "StopSignal": "SIGINT",
      "Env": ["PATH=/usr/local/bin:/bin", "PGDATA=/var/lib/postgresql/18/docker"],
      "Volumes": {"/var/lib/postgresql": {}}, "ExposedPorts": {"5432/tcp": {}}'
}

case ${1##*/} in
    mysql.*) build_mysql ;;
    postgres-18.*) build_postgres ;;
    *) echo "unknown image ${1##*/}" >&2; exit 2 ;;
esac
docker_archive "$root" "$1" "$name" "{$config}"
