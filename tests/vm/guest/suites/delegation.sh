# The daemon starts in an ancestor of its containers' cgroups, as it does inside a container. It must
# move to a leaf, because a cgroup with processes cannot enable controllers for its children.

mkdir -p $CGROUPS/delegated
sleep 10000 &
other_pid=$!
echo $other_pid >$CGROUPS/delegated/cgroup.procs
start_daemon delegated --cgroup-parent delegated/containers
check "the daemon moves to a leaf" equals delegated/daemon "$(cgroup_of $swarmd)"
check "other processes move with it" equals delegated/daemon "$(cgroup_of $other_pid)"
init_cluster
create_service web --limit-memory 64M busybox sleep 1000
require "the service runs" within 90 is_running web
find_container $CGROUPS/delegated/containers/docker
check "memory.max" file_equals 67108864 "$container/memory.max"
check_restart web delegated/daemon --cgroup-parent delegated/containers
check "the service is removed" swarmctl service rm web
check "no cgroup remains" within 60 has_no_child_cgroups $CGROUPS/delegated/containers/docker
leave_cluster

# The daemon must not move processes out of a cgroup that it was not started in.
mkdir -p $CGROUPS/occupied
echo $other_pid >$CGROUPS/occupied/cgroup.procs
start_daemon separate --cgroup-parent occupied/containers
init_cluster
create_service web busybox sleep 1000
check "a parent cgroup with other processes is rejected" \
    within 60 prints "because it contains processes" swarmctl service ps --no-trunc web
check "the other processes are not moved" equals occupied "$(cgroup_of $other_pid)"
kill $other_pid
leave_cluster
