# Covers the host, service and none network modes, restart policies, tmpfs mounts and replicas.
version: "3.7"
services:
  host:
    image: busybox
    network_mode: host
    command: sh -c 'hostname; exec sleep 1000'
    restart: unless-stopped
    stop_signal: SIGKILL
  sidecar:
    image: busybox
    network_mode: "service:host"
    command: sleep 1000
    stop_signal: SIGKILL
  alone:
    image: busybox
    network_mode: none
    command: sh -c 'ls /sys/class/net; exit 3'
    restart: "on-failure:1"
  worker:
    image: busybox
    command: sh -c 'touch /scratch/file && echo works; exec sleep 1000'
    tmpfs: /scratch
    read_only: true
    restart: always
    stop_signal: SIGKILL
