# An application on every node. It uses the database of the stack DATABASE as the guide describes.
services:
  writer:
    image: ${IMAGE}
    command: python3 /writer.py /records ${HOSTS}
    stop_signal: SIGKILL
    environment:
      PGUSER: ${DB_USER}
    secrets: [{source: password, x-env: PGPASSWORD}]
    configs: [{source: script, target: /writer.py}]
    volumes: ["${RECORDS}:/records"]
    networks: [database]
    deploy:
      mode: global
      update_config: {order: start-first, monitor: 1s}

networks:
  database: {external: true, name: "${DATABASE}_default"}
secrets:
  password: {external: true, name: "${DB_SECRET}"}
configs:
  script: {file: writer.py}
