# Tests the default AppArmor profile: who gets it, what it denies, and what must keep working.

CONFINED="swarmd-default (enforce)"
LABEL=/proc/self/attr/current

# run OPTION... IMAGE COMMAND...
run() {
    swarmctl run --rm "$@"
}

# write_unmasked PROFILE FILE: writes a file's own content back, in a container whose /proc and /sys
# are writable, so that only the profile can prevent it.
write_unmasked() {
    run --privileged --security-opt "apparmor=$1" busybox sh -c 'value=$(cat $0) && echo $value >$0' "$2"
}

doctor_is_silent() {
    output=$(swarmctl doctor 2>&1)
    case $output in *AppArmor*) echo "$output"; return 1 ;; esac
    not_empty "$output"
}

mkdir -p /tmp/apparmor/context
cd /tmp/apparmor || exit

# Ubuntu's setting, which older kernels lack. It changes the label of a process that selects its
# profile inside a user namespace.
restriction=/proc/sys/kernel/apparmor_restrict_unprivileged_unconfined
[ ! -e $restriction ] || echo 1 >$restriction

# A host with AppArmor but without its parser still runs containers, and says what they lack.
mv /sbin/apparmor_parser parser
start_daemon $UNIT
init_cluster
check "without the parser, a container runs unconfined" prints unconfined run busybox cat $LABEL
check "doctor reports the missing parser" \
    within 60 fails_with "apparmor_parser is not installed" swarmctl doctor
mv parser /sbin/apparmor_parser

check "a container has the profile" prints "$CONFINED" run busybox cat $LABEL
check "doctor no longer reports it" within 60 doctor_is_silent
printf swarmd-default >/sys/kernel/security/apparmor/.remove
check "an unloaded profile is loaded again" prints "$CONFINED" run busybox cat $LABEL
check "with a terminal" prints "$CONFINED" run --tty busybox cat $LABEL
check "with no-new-privileges and another user" \
    prints "$CONFINED" run --security-opt no-new-privileges --user 1000 busybox cat $LABEL
check "a privileged container has none" prints unconfined run --privileged busybox cat $LABEL
check "it can be turned off" prints unconfined run --security-opt apparmor=unconfined busybox cat $LABEL

printf 'FROM busybox\nRUN grep -q swarmd-default %s\n' $LABEL >context/Dockerfile
check "a build step has the profile" swarmctl build context

mount_tmpfs="mount -t tmpfs tmpfs /tmp"
check "mount is denied despite CAP_SYS_ADMIN" \
    fails_with "ermission denied" run --cap-add SYS_ADMIN busybox $mount_tmpfs
check "mount works without the profile" \
    run --cap-add SYS_ADMIN --security-opt apparmor=unconfined busybox $mount_tmpfs
check "host processes cannot be signaled" \
    fails_with "ermission denied" run --pid host busybox kill -CONT $swarmd
for file in /proc/sys/kernel/core_pattern /proc/sys/vm/swappiness /proc/irq/default_smp_affinity \
    /sys/kernel/rcu_expedited; do
    check "$file is writable without the profile" write_unmasked unconfined $file
    check "$file is denied" fails_with "ermission denied" write_unmasked docker-default $file
done
for file in /proc/self/oom_score_adj /proc/sys/kernel/shmmax; do
    check "$file is allowed" write_unmasked docker-default $file
done
check "cgroups are allowed" \
    run --privileged --security-opt apparmor=docker-default busybox mkdir /sys/fs/cgroup/child

# Init and the reaper never call exec, and a user namespace changes what the shim can reach.
create_service web --init --userns private --post-start "cp $LABEL /tmp/hook" \
    --health-cmd "grep -q swarmd-default $LABEL" --health-interval 1s busybox sleep 1000
require "the service runs, so its health check has the profile" within 90 is_running web
check "init has the profile" prints "$CONFINED" swarmctl exec web cat /proc/1/attr/current
check "exec has the profile" prints "$CONFINED" swarmctl exec web cat $LABEL
check "a hook has the profile" prints "$CONFINED" swarmctl exec web cat /tmp/hook
check "processes can signal init" swarmctl exec web kill -CONT 1
check "processes can signal and inspect each other" \
    swarmctl exec web sh -c 'sleep 9 & readlink /proc/$!/exe && kill $!'
check "cp works" prints "$CONFINED" swarmctl cp web.1:/tmp/hook -
check "the service is removed" swarmctl service rm web

echo 'profile web flags=(attach_disconnected) { capability, file, mount, signal, deny /etc/passwd r, }' >web.profile
require "another profile is loaded" apparmor_parser --replace --skip-cache web.profile
create_service custom --userns private --security-opt apparmor=web busybox sleep 1000
require "a service with that profile runs" within 90 is_running custom
check "its command has that profile" prints "web (enforce)" swarmctl exec custom cat /proc/1/attr/current
check "it restricts exec" fails_with "ermission denied" swarmctl exec custom cat /etc/passwd
check "the service is removed" swarmctl service rm custom

# Ordinary files in place of /proc would accept the request for a profile, to no effect.
require "a container covers its /proc" \
    swarmctl run --detach --name fake --cap-add SYS_ADMIN --security-opt apparmor=web busybox sh -c '
        mount -t tmpfs tmpfs /proc && mkdir -p /proc/self/attr/apparmor &&
            touch /proc/self/attr/apparmor/exec && exec sleep 1000'
require "its fake files exist" within 30 swarmctl exec fake test -f /proc/self/attr/apparmor/exec -a ! -e /proc/1
check "exec still gets the profile" fails_with "ermission denied" swarmctl exec fake cat /etc/passwd
check "the container is removed" swarmctl rm --force fake
leave_cluster
