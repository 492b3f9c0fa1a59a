# Installs the aarch64 release, and tests the code that depends on the architecture.

BUILD_CONTEXT=/tmp/context

require "the install script installs the archive" prints aarch64.tar.gz sh /vm/release/install.sh
require "it installs the static swarmctl" env PREFIX=/opt sh /vm/release/install.sh --format client
start_daemon $UNIT

require "a 32-bit image is loaded" swarmctl image load -i /vm/busybox-arm.tar
check "a 32-bit program runs under seccomp" \
    prints "Seccomp:	2" swarmctl run --rm busybox grep Seccomp: /proc/self/status
check "the 32-bit image is removed" swarmctl image rm busybox

init_cluster
check "the static swarmctl reports an arm64 node" \
    prints arm64 /opt/bin/swarmctl node inspect --format '{{.Description.Platform.Architecture}}' self
check "a container runs" prints aarch64 swarmctl run --rm busybox uname -m
check "seccomp denies new namespaces" \
    fails_with "not permitted" swarmctl run --rm busybox unshare -U true

mkdir $BUILD_CONTEXT
printf 'FROM busybox\nARG TARGETPLATFORM\nRUN test "$TARGETPLATFORM" = linux/arm64\n' >$BUILD_CONTEXT/Dockerfile
check "a build sees Docker's name of the platform" swarmctl build $BUILD_CONTEXT

require "an overlay network is created" swarmctl network create --driver overlay --attachable backend
create_service site --network backend --publish 8080:80 --mount source=pages,target=/pages busybox \
    sh -c 'echo hello >/pages/index.html; exec httpd -f -h /pages'
require "the service runs" within 180 is_running site
check "its published port responds" within 90 prints hello timeout 20 wget -q -O - http://198.18.0.1:8080/
check "its name resolves" prints hello swarmctl run --rm --network backend busybox wget -q -O - http://site/
check "exec works" prints hello swarmctl exec site cat /pages/index.html

# The volume helper has a separate seccomp filter.
mkdir /tmp/backups
require "a backup target is created" swarmctl backup-target create --local local /tmp/backups
check "a volume is backed up" swarmctl volume backup create --target local pages

check "the service is removed" swarmctl service rm site
check "no cgroup remains" within 120 has_no_child_cgroups $CGROUPS/swarmd/docker
leave_cluster
