#!/bin/sh
# Runs dockerd on a lab host. Takes a directory, a cgroup, and "true" for the containerd image store.
# The second socket is for the tests, which cannot see the host's /run.
exec 2>> "$1/dockerd.log"
echo "{\"features\": {\"containerd-snapshotter\": $3}}" > "$1/daemon.json"

# containerd would create a directory in the machine's /opt.
mountpoint -q /opt || mount -n -t tmpfs tmpfs /opt

# This variable stops dockerd from loading its AppArmor profile into the machine's kernel.
container=test exec dockerd --config-file "$1/daemon.json" --data-root "$1/data" \
    --host unix:///run/docker.sock --host "unix://$1/docker.sock" \
    --cgroup-parent "/$2" --exec-opt native.cgroupdriver=cgroupfs --ip6tables=false
