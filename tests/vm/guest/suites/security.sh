# Tests the trust boundaries of the threat model that are enforced by the kernel or by cgroups.

CANARY=/tmp/canary
export SWARM_CONFIG=/tmp/swarmctl-config

as_operator() {
    swarmctl --context operator "$@"
}

# create_operator_service NAME ARGUMENT...
create_operator_service() {
    as_operator service create --detach --label com.docker.stack.namespace=shop --name "$@"
}

canary_is_intact() {
    equals ptmx "$(ls -A $CANARY)" && file_equals marker $CANARY/ptmx
}

# mount_options CONTAINER TARGET: prints the options of a mount, one per line.
mount_options() {
    swarmctl exec "$1" cat /proc/self/mountinfo | awk -v target="$2" '$5 == target { print $6 }' |
        tr , '\n'
}

mkdir -p $CANARY /tmp/security/context
echo marker >$CANARY/ptmx
cd /tmp/security || exit
start_daemon $UNIT --docker-api-tcp 198.18.0.1:2376
init_cluster

# A symlink in one mount redirects a second mount onto the root, whose `dev` points at the host.
cat >context/Dockerfile <<DOCKERFILE
FROM busybox
RUN --mount=type=cache,id=a,target=/a --mount=type=cache,id=b,target=/b ln -s / /a/r; ln -s $CANARY /b/dev; mkdir -p /b$CANARY
RUN --mount=type=cache,id=a,target=/dev/shm/a --mount=type=cache,id=b,target=/dev/shm/a/r true
DOCKERFILE
check "a mount onto the root is rejected" fails_with /dev/shm/a/r swarmctl build context
check "the build leaves the host unchanged" canary_is_intact

printf 'FROM busybox\nRUN --network=host true\n' >context/Dockerfile
check "the host network needs an entitlement" fails_with network.host swarmctl build context

require "a container with a volume starts" \
    swarmctl run --detach --name reader --read-only --volume data:/data busybox \
    sh -c 'mknod /data/kmsg c 1 11; ln -s /bin /data/link; echo content >/data/file; exec sleep 1000'
require "it fills the volume" within 30 swarmctl exec reader test -e /data/file
check "volumes are nodev" has_line nodev "$(mount_options reader /data)"
echo payload >payload
for state in running stopped; do
    check "$state: cp reads a regular file" prints content swarmctl cp reader:/data/file -
    check "$state: cp writes to a volume" swarmctl cp payload reader:/data/
    check "$state: cp cannot write to a read-only root through a symlink" \
        fails_with ead-only swarmctl cp payload reader:/data/link/
    [ $state = stopped ] || require "the container is killed" swarmctl kill reader
done
check "the container is removed" swarmctl rm --force reader

require "an operator is created" swarmctl client create --role operator --stack shop operator
require "its context is imported" swarmctl context import operator operator.dockercontext
require "the operator connects" within 60 as_operator service ls
check "an operator cannot use the host's user namespace" \
    fails_with "allow host-access" create_operator_service shop_root --userns host busybox true
require "an operator creates a service" create_operator_service shop_web busybox sleep 1000
require "the service runs" within 90 is_running shop_web
find_container $CGROUPS/swarmd/docker
check "its root is an unprivileged host user" \
    test "$(awk '/^Uid:/ { print $2 }' "/proc/$pid/status")" -gt 0
check "the service is removed" swarmctl service rm shop_web
leave_cluster
