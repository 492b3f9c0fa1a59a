# Short test for `cargo xtask verify`: the installed binaries start, and a task runs with its limits
# and device rules and survives a daemon restart. Another has ID-mapped mounts, for which this kernel
# supports fewer filesystems than newer ones.

start_daemon $UNIT
init_cluster
create_service web --limit-memory 64M --userns host busybox sh -c '
    mknod /dev/kmsg-copy c 1 11 && { head -c 1 /dev/kmsg-copy || echo device denied; }
    echo started; trap "exit 0" TERM; while :; do sleep 1; done'
require "the service runs" within 90 is_running web
find_container $CGROUPS/swarmd/docker
check "memory.max" file_equals 67108864 "$container/memory.max"
check "host devices are denied" within 30 has_logged web "device denied"
# The arm64 machine has no AppArmor parser.
if [ "$(uname -m)" != aarch64 ]; then
    check "the task has the default AppArmor profile" \
        file_equals "swarmd-default (enforce)" "/proc/$pid/attr/current"
fi
check_restart web $UNIT

create_service mapped --userns private --stop-signal KILL \
    --mount type=image,src=busybox,dst=/image --mount type=volume,dst=/data busybox \
    sh -c 'echo owners $(stat -c %u /image/bin /data); exec sleep 1000'
check "mounts keep their owners in a user namespace" within 90 has_logged mapped "owners 0 0"

check "the services are removed" swarmctl service rm web mapped
check "no cgroup remains" within 60 has_no_child_cgroups $CGROUPS/swarmd/docker
leave_cluster
