#!/bin/sh
# Builds the images that take the place of the official ones in the suite online-stand-ins.
#
#   tests/images/stand-ins.sh BUSYBOX.tar DATABASES.tar OUT_DIR
#
# Each has only the variables, paths and URLs of the official image that tests/e2e/online.rs uses.
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -eq 3 ] || { echo "usage: stand-ins.sh BUSYBOX.tar DATABASES.tar OUT_DIR" >&2; exit 2; }
out=$3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

# unpack ARCHIVE ROOT: extracts the only layer of an image.
unpack() {
    mkdir "$2"
    tar -xOf "$1" --wildcards '*.tar' | tar -xf - -C "$2"
}

# The file makes the layer differ from that of busybox, which every test node already has.
unpack "$1" "$work/shell"
touch "$work/shell/stand-in"
docker_archive "$work/shell" "$out/shell.tar" shell:test '{"Env": ["PATH=/bin"]}'

root=$work/databases
unpack "$2" "$root"
postgres=$(cd "$root" && echo usr/lib/postgresql/*/bin)
mkdir -p "$root/var/lib/postgresql/data" "$root/var/lib/mysql" "$root/var/www/html/wp-admin"

cat >"$root/bin/start-postgres" <<'START'
#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    chown -R 999:999 "$PGDATA"
    exec start-stop-daemon -S -c 999:999 -p /none -x "$0"
fi
chmod 700 "$PGDATA"
[ -e "$PGDATA/PG_VERSION" ] || initdb -A trust --no-sync
exec postgres -h 127.0.0.1
START

cat >"$root/bin/start-mariadb" <<'START'
#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    chown -R 999:999 /var/lib/mysql
    exec start-stop-daemon -S -c 999:999 -p /none -x "$0"
fi
[ -e /var/lib/mysql/mysql ] || mariadb-install-db --force --skip-test-db --datadir=/var/lib/mysql
cat >/tmp/init.sql <<SQL
ALTER USER root@localhost IDENTIFIED BY '$MARIADB_ROOT_PASSWORD';
GRANT ALL ON *.* TO root@'%' IDENTIFIED BY '$MARIADB_ROOT_PASSWORD';
CREATE DATABASE IF NOT EXISTS $MARIADB_DATABASE;
SQL
exec mariadbd --datadir=/var/lib/mysql --skip-name-resolve --init-file=/tmp/init.sql
START

# The installer of WordPress stores the site's title in the database, and the login page shows it.
cat >"$root/bin/start-wordpress" <<'START'
#!/bin/sh -e
echo '*.php:/bin/sh' >/tmp/httpd.conf
trap exit TERM
httpd -f -c /tmp/httpd.conf -h /var/www/html &
wait
START
cat >"$root/bin/query" <<'QUERY'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
exec mariadb -h "$WORDPRESS_DB_HOST" -u "$WORDPRESS_DB_USER" -p"$WORDPRESS_DB_PASSWORD" -Ne "$1" "$WORDPRESS_DB_NAME"
QUERY
cat >"$root/var/www/html/wp-admin/install.php" <<'PAGE'
title=$(head -c "$CONTENT_LENGTH" | tr '&' '\n' | sed -n 's/^weblog_title=//p')
query "CREATE TABLE IF NOT EXISTS wp_options AS SELECT '$title' AS title"
PAGE
echo "query 'SELECT title FROM wp_options'" >"$root/var/www/html/wp-login.php"
chmod 0755 "$root"/bin/start-postgres "$root"/bin/start-mariadb "$root"/bin/start-wordpress "$root/bin/query"

for name in postgres mariadb wordpress; do
    docker_archive "$root" "$out/$name.tar" "$name:test" "{
      \"Cmd\": [\"start-$name\"],
      \"Env\": [\"PATH=/$postgres:/usr/sbin:/usr/bin:/bin\", \"PGDATA=/var/lib/postgresql/data\"]
    }" --owner=999 --group=999
done
