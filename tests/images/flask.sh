#!/bin/sh
# Builds flask:test as a Docker archive from the locally installed Debian packages python3-flask,
# python3-psycopg2 and gunicorn.
#
#   tests/images/flask.sh OUT.tar
set -eu
repository=$(cd "$(dirname "$0")/../.." && pwd)
. "$repository/deploy/demo/archive.sh"

[ $# -eq 1 ] || { echo "usage: flask.sh OUT.tar" >&2; exit 2; }
out=$1
/usr/bin/python3 -c 'import flask, gunicorn, psycopg2' ||
    { echo "run: apt-get install gunicorn python3-flask python3-psycopg2" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM

root=$work/root
install -d -m 1777 "$root/tmp"
base_etc "$root"
copy_binary / usr/bin/python3 "$root"
install -m 0755 /usr/bin/gunicorn "$root/usr/bin/gunicorn"

# Lists the modules that the programs load at startup.
/usr/bin/python3 -I - >"$work/modules" <<'PYTHON'
import sys
import flask, gunicorn.app.wsgiapp, gunicorn.workers.gthread, importlib.metadata, psycopg2.extras

for module in list(sys.modules.values()):
    if (getattr(module, "__file__", None) or "").startswith("/usr/lib/"):
        print(module.__file__[1:])
PYTHON

# Copies the standard library and the packages of those modules, which load others on demand.
(
    cd /
    ls -d usr/lib/python3/dist-packages/gunicorn-*-info
    sed -E 's,^(usr/lib/python3/dist-packages/[^/]+|usr/lib/python3\.[0-9]+).*,\1,' "$work/modules"
) | sort -u | tar -C / -ch --exclude __pycache__ --exclude 'config-3.*' -T - | tar -C "$root" -x

# Extension modules are not executables, so `copy_libraries` cannot find their loader.
find "$root/usr/lib" -name '*.so' -exec ldd {} + | awk '$2 == "=>" && $3 ~ /^\// { print $3 }' |
    sort -u | xargs install -m 0644 -t "$root/lib"

# The timestamps of the sources change in the archive, so the bytecode must not depend on them.
(cd "$root" && /usr/bin/python3 -m compileall -q --invalidation-mode unchecked-hash -i "$work/modules")

docker_archive "$root" "$out" flask:test '{"Cmd": ["python3"], "Env": ["PATH=/usr/bin"]}'
