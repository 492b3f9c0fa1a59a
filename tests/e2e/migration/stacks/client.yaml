# Inserts numbered rows, and records the ID and the machine's uptime of each acknowledged one.
services:
  writer:
    image: postgres:test
    environment: {PGHOST: postgres, PGPASSWORD: password, PGCONNECT_TIMEOUT: 2}
    command:
      - sh
      - -c
      - |
        read -r run < /proc/sys/kernel/random/uuid
        while :; do
          number=$$((number + 1))
          if busybox timeout 5 psql -qc "INSERT INTO rows VALUES ('$$run-$$number')"; then
            read -r uptime _ < /proc/uptime
            echo "$$run-$$number $$uptime" >> /records/acknowledged
          fi
          busybox usleep 200000
        done
    stop_signal: KILL
    networks: [public, backend]
    volumes: ["${WORK_DIR}/records:/records"]
    deploy:
      endpoint_mode: ${ENDPOINT_MODE}
      placement: {constraints: [node.hostname == m1]}
      restart_policy: {delay: 1s}

networks:
  public: {external: true}
  backend: {external: true}
