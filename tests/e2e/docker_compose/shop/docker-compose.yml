# Web server backed by a database with a health check, a volume and an internal network.
version: "3.7"
services:
  db:
    image: busybox
    command: sh -c '[ -e /data/rows ] || echo "$$ROWS" > /data/rows; exec httpd -f -p 5432 -h /data'
    environment: {ROWS: first}
    volumes: ["rows:/data"]
    networks: {back: {aliases: [database]}}
    stop_signal: SIGKILL
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1:5432/rows"], interval: 200ms, retries: 9}
  web:
    image: busybox
    command: >-
      sh -c 'mkdir /w; until wget -qO /w/index.html http://database:5432/rows; do usleep 50000; done;
      echo serves; exec httpd -f -p 80 -h /w'
    depends_on: [db]
    networks: [back, front]
    ports: ["${PORT:-8080}:80"]
    stop_signal: SIGKILL
networks: {back: {internal: true}, front: {}}
volumes: {rows: {}}
