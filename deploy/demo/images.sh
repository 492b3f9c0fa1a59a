#!/bin/sh
# Builds the demo stack's images as Docker archives from Debian packages and the web binary.
#
#   deploy/demo/images.sh OUT_DIR [WEB_BINARY]
#
# Writes OUT_DIR/nginx.tar (demo/nginx:1), redis.tar (demo/redis:1) and web.tar (demo/web:1). Load
# them with `swarmctl image load -i FILE`. Packages are cached in OUT_DIR/debs, and an image is
# rebuilt only if its inputs have changed. Identical inputs produce identical digests.
#
# Without WEB_BINARY, web.tar is omitted. Without apt, the images are made from the busybox, nginx
# and Redis that are installed on this machine.
set -eu
script_dir=$(cd "$(dirname "$0")" && pwd)
. "$script_dir/archive.sh"

[ $# -eq 1 ] || [ $# -eq 2 ] || { echo "usage: images.sh OUT_DIR [WEB_BINARY]" >&2; exit 2; }
out=$1
web=${2:-}
[ -z "$web" ] || [ -x "$web" ] ||
    { echo "$web is not executable; build it with: cargo build -p demo-web" >&2; exit 1; }
mkdir -p "$out"
out=$(cd "$out" && pwd)
debs=$out/debs
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM
image_env='"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"'

has_apt() {
    command -v apt-get >/dev/null
}

# find_program NAME: prints the path of an installed program.
find_program() (
    PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
    command -v "$1" || { echo "$1 is not installed" >&2; exit 1; }
)

# Adds a shell and basic utilities for health checks and debugging.
add_busybox() {
    mkdir -p "$1/bin"
    install -m 0755 "$busybox" "$1/bin/busybox"
    if ldd "$busybox" >/dev/null 2>&1; then
        copy_libraries / "$busybox" "$1"
    fi
    for applet in sh wget ls cat ps env id nc nslookup ping ip sleep; do
        ln -sf busybox "$1/bin/$applet"
    done
}

build_nginx() {
    mkdir -p "$root/var/lib/nginx" "$root/var/log/nginx" "$root/run" "$root/etc/nginx"
    add_busybox "$root"
    if has_apt; then
        packages=$work/nginx
        extract_packages "$debs" "$packages" nginx nginx-common
        copy_binary "$packages" usr/sbin/nginx "$root"
        cp "$packages/etc/nginx/mime.types" "$root/etc/nginx/mime.types"
    else
        copy_binary / "$nginx" "$root" usr/sbin/nginx
        cp /etc/nginx/mime.types "$root/etc/nginx/mime.types"
    fi
    cp "$script_dir/nginx.conf" "$root/etc/nginx/nginx.conf"
    printf 'www-data:x:33:33:www-data:/var/www:/bin/false\n' >>"$root/etc/passwd"
    printf 'www-data:x:33:\n' >>"$root/etc/group"
    docker_archive "$root" "$1" demo/nginx:1 "{
      \"Cmd\": [\"nginx\"], \"Env\": [$image_env], \"ExposedPorts\": {\"80/tcp\": {}},
      \"StopSignal\": \"SIGQUIT\"
    }"
}

build_redis() {
    mkdir -p "$root/data" "$root/run" "$root/etc/redis"
    add_busybox "$root"
    if has_apt; then
        packages=$work/redis
        extract_packages "$debs" "$packages" redis-server redis-tools
        # In Debian, the server and the check tools are one binary under several names.
        server=$(readlink -f "$packages/usr/bin/redis-server")
        copy_binary "$packages" "${server#"$(readlink -f "$packages")"/}" "$root" usr/bin/redis-server
        copy_binary "$packages" usr/bin/redis-cli "$root"
    else
        copy_binary / "$redis_server" "$root" usr/bin/redis-server
        copy_binary / "$redis_cli" "$root" usr/bin/redis-cli
    fi
    cat >"$root/etc/redis/redis.conf" <<'CONF'
# Reachable only on the stack's network.
bind 0.0.0.0
protected-mode no
dir /data
appendonly yes
CONF
    docker_archive "$root" "$1" demo/redis:1 "{
      \"Cmd\": [\"redis-server\", \"/etc/redis/redis.conf\"], \"Env\": [$image_env],
      \"ExposedPorts\": {\"6379/tcp\": {}}, \"Volumes\": {\"/data\": {}}, \"WorkingDir\": \"/data\"
    }"
}

build_web() {
    install -D -m 0755 "$web" "$root/usr/bin/demo-web"
    copy_libraries / "$web" "$root"
    docker_archive "$root" "$1" demo/web:1 "{
      \"Cmd\": [\"/usr/bin/demo-web\"], \"Env\": [$image_env], \"ExposedPorts\": {\"8000/tcp\": {}}
    }"
}

# build_image NAME INPUT…: runs build_NAME unless the image exists and its inputs are unchanged.
build_image() {
    name=$1
    shift
    stamp=$(cat "$script_dir/images.sh" "$script_dir/archive.sh" "$script_dir/nginx.conf" "$@" | sha256sum)
    if [ -f "$out/$name.tar" ] && [ "$(cat "$out/$name.stamp" 2>/dev/null)" = "$stamp" ]; then
        echo "$out/$name.tar is up to date"
        return 0
    fi
    root=$work/$name.root
    mkdir -p "$root/proc" "$root/sys" "$root/dev" "$root/tmp" "$root/root"
    chmod 1777 "$root/tmp"
    chmod 0700 "$root/root"
    base_etc "$root"
    "build_$name" "$out/$name.tar"
    echo "$stamp" >"$out/$name.stamp"
    echo "built $out/$name.tar"
}

if has_apt; then
    busybox=$(find_busybox "$out")
    fetch_with_libraries "$debs" nginx nginx-common redis-server redis-tools
    build_image nginx "$debs"/*.deb "$busybox"
    build_image redis "$debs"/*.deb "$busybox"
else
    busybox=$(find_program busybox)
    nginx=$(find_program nginx)
    redis_server=$(find_program redis-server)
    redis_cli=$(find_program redis-cli)
    # Libraries are copied to /lib, which the loaders of other distributions do not search.
    image_env="$image_env, \"LD_LIBRARY_PATH=/lib\""
    build_image nginx "$nginx" "$busybox"
    build_image redis "$redis_server" "$redis_cli" "$busybox"
fi
[ -z "$web" ] || build_image web "$web"
