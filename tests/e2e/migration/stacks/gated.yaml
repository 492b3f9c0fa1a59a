# Appends a line to its volume on each start. A task is healthy on Docker, whose data directory is the
# source of some of its mounts, and otherwise only while the gate is open.
services:
  app:
    image: busybox
    command: sh -c 'echo start >> /data/starts; exec sleep 10000'
    stop_signal: KILL
    volumes: ["data:/data", "${WORK_DIR}/gate:/gate:ro"]
    healthcheck:
      test: grep -q /docker/data/containers/ /proc/self/mountinfo || test -e /gate/open
      interval: 1s
      retries: 1000
    deploy:
      endpoint_mode: ${ENDPOINT_MODE}
      placement: {constraints: [node.hostname == m2]}

volumes:
  data:
