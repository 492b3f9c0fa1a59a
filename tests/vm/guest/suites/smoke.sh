# Short test for `cargo xtask verify`: the installed binaries start, and a task runs with its limits
# and device rules and survives a daemon restart.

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
check "the service is removed" swarmctl service rm web
check "no cgroup remains" within 60 has_no_child_cgroups $CGROUPS/swarmd/docker
leave_cluster
