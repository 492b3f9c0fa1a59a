# Checks the systemd cgroup driver. Runs as root on a systemd machine that has the busybox image, and stops at the
# first failure.
set -eu

# expect NAME EXPECTED ACTUAL
expect() {
    [ "$2" = "$3" ] || { echo "$1: expected '$2', got '$3'" >&2; exit 1; }
}

state() {
    swarmctl inspect --format "{{.State.$2}}" "$1"
}

cgroup_of() {
    sed 's/^0:://' "/proc/$(state "$1" Pid)/cgroup"
}

# Limits are read inside the container, which also tests exec.
limits() {
    swarmctl exec scoped sh -c 'cd /sys/fs/cgroup; echo $(cat memory.max cpu.max pids.max)'
}

id=$(swarmctl run -d --name scoped --network none --cgroup-parent test-a.slice --memory 32m \
    --cpus 0.5 --pids-limit 50 busybox sleep 1d)
unit=swarmd-$(echo "$id" | cut -c-12).scope
expect cgroup "/test.slice/test-a.slice/$unit/docker/$id" "$(cgroup_of scoped)"
expect delegation yes "$(systemctl show --value --property Delegate "$unit")"
expect limits "33554432 50000 100000 50" "$(limits)"

swarmctl container update --memory 64m --memory-swap 64m scoped >/dev/null
swarmctl container pause scoped >/dev/null
systemctl daemon-reload
expect freezer 1 "$(cat "/sys/fs/cgroup$(cgroup_of scoped)/cgroup.freeze")"
swarmctl container unpause scoped >/dev/null
expect "limits after a reload" "67108864 50000 100000 50" "$(limits)"
expect "device rules after a reload" denied \
    "$(swarmctl exec scoped sh -c 'mknod /dev/kmsg2 c 1 11 && { (: >/dev/kmsg2) 2>&- || echo denied; }')"
expect stats 64MiB "$(swarmctl stats --no-stream --format '{{.MemUsage}}' scoped | sed 's,.* ,,')"

swarmctl container restart --timeout 0 scoped >/dev/null
expect "limits after a restart" "67108864 50000 100000 50" "$(limits)"
swarmctl container kill scoped >/dev/null
expect "cp from a stopped container" passwd "$(swarmctl cp scoped:/etc/passwd - | tar -t)"

swarmctl run --name greedy --network none --cgroup-parent test-a.slice --memory 16m \
    --memory-swap 16m busybox dd if=/dev/zero of=/dev/null bs=64M count=1 || :
expect "OOM kill" true "$(state greedy OOMKilled)"
expect "parent that is not a slice" 1 \
    "$(swarmctl run --cgroup-parent /path busybox true 2>&1 | grep -c 'valid slice')"

swarmctl container rm scoped greedy >/dev/null
timeout 60 sh -c 'while ls -d /sys/fs/cgroup/test.slice/*/*.scope; do sleep 1; done' >/dev/null 2>&1
expect "leftover units" "" "$(systemctl list-units --all --plain --no-legend "${unit%.scope}*")"
expect "failed units" "" "$(systemctl list-units --failed --plain --no-legend 'swarmd-*')"
systemctl stop test.slice
