# Starts and stops the daemon, and queries its services and cgroups.

CGROUPS=/sys/fs/cgroup
DAEMON_LOG=/tmp/swarmd.log
DAEMON_PID=/tmp/swarmd.pid
# The cgroup in which systemd would start the daemon.
UNIT=system.slice/swarmd.service

# start_daemon CGROUP OPTION...: starts swarmd in a cgroup and waits until it responds. Sets $swarmd
# to its PID.
start_daemon() {
    daemon_cgroup=$1
    shift
    mkdir -p "$CGROUPS/$daemon_cgroup"
    sh -c 'echo 0 >"$0/cgroup.procs" && exec swarmd "$@"' "$CGROUPS/$daemon_cgroup" "$@" \
        >>$DAEMON_LOG 2>&1 &
    swarmd=$!
    echo $swarmd >$DAEMON_PID
    require "the daemon starts in $daemon_cgroup" within 90 daemon_responds
}

daemon_responds() {
    process_exists $swarmd && timeout $((20 * TIMEOUT_FACTOR)) swarmctl info
}

# stop_daemon SIGNAL
stop_daemon() {
    kill "-$1" $swarmd
    wait $swarmd 2>/dev/null
    rm $DAEMON_PID
}

# Kills the daemon that an aborted suite left running.
reset_daemon() {
    [ -e $DAEMON_PID ] || return 0
    swarmctl cluster leave --force >/dev/null 2>&1
    kill -KILL "$(cat $DAEMON_PID)" 2>/dev/null
    rm $DAEMON_PID
}

# Creates a single-node cluster with the busybox image. The long heartbeat period keeps the slow VM
# from marking its own node as down.
init_cluster() {
    require "init creates a cluster" \
        swarmctl init --advertise-addr 198.18.0.1 --dispatcher-heartbeat 60s
    require "an image is loaded" swarmctl image load -i /vm/busybox.tar
}

leave_cluster() {
    check "the node leaves the cluster" swarmctl cluster leave --force
    stop_daemon TERM
}

# create_service NAME ARGUMENT...
create_service() {
    require "service $1 is created" swarmctl service create --detach --name "$@"
}

# is_running SERVICE: the service has a running task.
is_running() {
    prints Running swarmctl service ps --format '{{.CurrentState}}' "$1"
}

# has_logged SERVICE TEXT
has_logged() {
    prints "$2" swarmctl service logs --raw "$1"
}

# cgroup_of PID: prints the cgroup's path without the leading slash.
cgroup_of() {
    sed -n 's,^0::/,,p' "/proc/$1/cgroup"
}

# child_cgroups DIRECTORY: prints all descendant cgroups.
child_cgroups() {
    find "$1" -mindepth 1 -type d
}

# has_no_child_cgroups DIRECTORY: the cgroup exists and has no descendants.
has_no_child_cgroups() {
    children=$(child_cgroups "$1") || return
    [ -z "$children" ] || { echo "remaining cgroups: $children"; return 1; }
}

# find_container PARENT: sets $container to the only cgroup in PARENT and $pid to its first process.
find_container() {
    container=$(child_cgroups "$1")
    pid=$(head -n 1 "$container/cgroup.procs")
    require "the container has a cgroup and a process" process_exists "$pid"
}

# check_restart SERVICE CGROUP OPTION...: kills and restarts the daemon, which must adopt the
# container selected by find_container.
check_restart() {
    service=$1
    shift
    task=$(swarmctl service ps -q "$service")
    stop_daemon KILL
    check "the container keeps running without the daemon" process_exists "$pid"
    start_daemon "$@"
    check "the service is running after the restart" within 60 is_running "$service"
    check "the task is unchanged" equals "$task" "$(swarmctl service ps -q "$service")"
    check "the main process is unchanged" equals "$pid" "$(head -n 1 "$container/cgroup.procs")"
}
