#!/bin/sh
# Builds stand-ins for the official images that the documentation uses, because a lab cannot reach
# Docker Hub.
#
#   tests/images/applications.sh OUT_DIR [NAME…]
#
# Writes OUT_DIR/NAME.tar for each NAME, by default for all of nginx:1.27, nginx:1.28, redis:7 and
# postgres:17. Existing archives are kept. The images contain Debian's builds of the programs,
# whatever the tag says, with the ports, paths and main variables of the official images.
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -ge 1 ] || { echo "usage: applications.sh OUT_DIR [NAME…]" >&2; exit 2; }
mkdir -p "$1"
out=$(cd "$1" && pwd)
shift
[ $# -gt 0 ] || set -- nginx:1.27 nginx:1.28 redis:7 postgres:17
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM
path=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# Several tests may build the images into the same directory.
exec 9>"$out/lock"
flock 9

# add_base USER ID: creates the directories, the tools and the user that every image has.
add_base() {
    mkdir -p "$root/bin" "$root/proc" "$root/sys" "$root/dev" "$root/root" "$root/run" "$root/var"
    install -d -m 1777 "$root/tmp"
    ln -s ../run "$root/var/run"

    busybox=$(find_busybox "$out")
    install -m 0755 "$busybox" "$root/bin/busybox"
    for applet in $("$busybox" --list); do
        [ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"
    done

    base_etc "$root"
    echo "$1:x:$2:$2::/:/bin/sh" >>"$root/etc/passwd"
    echo "$1:x:$2:" >>"$root/etc/group"
}

# unpack NAME…: downloads Debian packages with their libraries, and extracts them to $packages.
unpack() {
    fetch_with_libraries "$out/debs/$1" "$@"
    extract_packages "$out/debs/$1" "$packages" "$@"
}

build_nginx() {
    add_base nginx 101
    unpack nginx nginx-common curl
    copy_binary "$packages" usr/sbin/nginx "$root"
    copy_binary "$packages" usr/bin/curl "$root"

    mkdir -p "$root/etc/nginx/conf.d" "$root/usr/share/nginx/html"
    mkdir -p "$root/var/lib/nginx" "$root/var/log/nginx"
    cp "$packages/etc/nginx/mime.types" "$root/etc/nginx/"
    cp "$packages/usr/share/nginx/html/index.html" "$root/usr/share/nginx/html/"
    ln -s /dev/stdout "$root/var/log/nginx/access.log"
    ln -s /dev/stderr "$root/var/log/nginx/error.log"

    cat >"$root/etc/nginx/nginx.conf" <<'CONF'
user nginx;
error_log stderr notice;
events {}
http {
    include /etc/nginx/mime.types;
    include /etc/nginx/conf.d/*.conf;
}
CONF
    echo 'server { listen 80; root /usr/share/nginx/html; }' >"$root/etc/nginx/conf.d/default.conf"

    config="\"Cmd\": [\"nginx\", \"-g\", \"daemon off;\"], \"StopSignal\": \"SIGQUIT\",
      \"Env\": [\"PATH=$path\", \"NGINX_VERSION=$tag\"], \"ExposedPorts\": {\"80/tcp\": {}}"
}

build_redis() {
    add_base redis 999
    unpack redis-server redis-tools
    # In Debian, the server and the check tools are one binary under several names.
    copy_binary "$packages" usr/bin/redis-check-rdb "$root" usr/lib/redis/redis-server
    copy_binary "$packages" usr/bin/redis-cli "$root"

    # The official image is built without the protected mode, which rejects other hosts.
    mkdir "$root/data"
    printf '#!/bin/sh\nexec /usr/lib/redis/redis-server "$@" --protected-mode no\n' \
        >"$root/usr/bin/redis-server"
    chmod 0755 "$root/usr/bin/redis-server"

    config="\"Cmd\": [\"redis-server\"], \"WorkingDir\": \"/data\", \"Volumes\": {\"/data\": {}},
      \"Env\": [\"PATH=$path\"], \"ExposedPorts\": {\"6379/tcp\": {}}"
}

build_postgres() {
    add_base postgres 999
    server=$(apt-cache depends postgresql | sed -n 's/^ *Depends: \(postgresql-[0-9]*\)$/\1/p')
    version=${server#postgresql-}
    unpack "$server" "postgresql-client-$version"

    programs=usr/lib/postgresql/$version/bin
    for program in postgres initdb psql pg_basebackup pg_dump pg_dumpall pg_isready pg_restore; do
        copy_binary "$packages" "$programs/$program" "$root"
    done
    # The JIT compiler is larger than all other libraries combined.
    rm -rf "$packages/usr/lib/postgresql/$version/lib/bitcode" "$packages"/usr/lib/postgresql/*/lib/llvmjit*
    cp -R "$packages/usr/lib/postgresql/$version/lib" "$root/usr/lib/postgresql/$version/"
    mkdir -p "$root/usr/share/zoneinfo" "$root/var/lib/postgresql"
    cp -R "$packages/usr/share/postgresql" "$root/usr/share/"
    install -d -m 1777 "$root/var/lib/postgresql/data" "$root/run/postgresql"

    cat >"$root/bin/docker-entrypoint.sh" <<'START'
#!/bin/sh -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA"
    chown -R 999:999 "$PGDATA"
    exec start-stop-daemon -S -c 999:999 -p /none -x "$0" -- "$@"
fi

: "${POSTGRES_USER:=postgres}" "${POSTGRES_DB:=$POSTGRES_USER}"
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    if [ -z "$POSTGRES_PASSWORD$POSTGRES_PASSWORD_FILE" ]; then
        echo "Error: Database is uninitialized and superuser password is not specified." >&2
        exit 1
    fi
    echo "${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}" >/tmp/password
    initdb -U "$POSTGRES_USER" --pwfile /tmp/password --auth trust --wal-segsize 1 --no-sync
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    [ "$POSTGRES_DB" = postgres ] ||
        echo "CREATE DATABASE \"$POSTGRES_DB\"" | postgres --single postgres
fi
chmod 0700 "$PGDATA"
exec "$@" -h '*'
START
    chmod 0755 "$root/bin/docker-entrypoint.sh"

    config="\"Entrypoint\": [\"docker-entrypoint.sh\"], \"Cmd\": [\"postgres\"],
      \"Env\": [\"PATH=$path:/$programs\", \"PGDATA=/var/lib/postgresql/data\"],
      \"Volumes\": {\"/var/lib/postgresql/data\": {}}, \"ExposedPorts\": {\"5432/tcp\": {}},
      \"StopSignal\": \"SIGINT\""
}

for name; do
    archive=$out/$name.tar
    [ ! -e "$archive" ] || continue

    tag=${name#*:}
    root=$work/${name%:*}-$tag
    packages=$work/${name%:*}-packages
    "build_${name%:*}"
    docker_archive "$root" "$work/image.tar" "$name" "{$config}"
    mv "$work/image.tar" "$archive.part"
    mv "$archive.part" "$archive"
done
