# Answers with the ID of its task.
services:
  app:
    image: busybox
    environment: {TASK: "{{.Task.ID}}"}
    command: sh -c 'echo $$TASK > /tmp/index.html; trap "sleep 1; exit" TERM; httpd -f -h /tmp & wait'
    networks: [public]
    ports:
      - {target: 80, published: 8080, mode: "${PORT_MODE}"}
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1"], interval: 2s}
    deploy:
      endpoint_mode: ${ENDPOINT_MODE}
      placement: {constraints: [node.hostname == m2]}

networks:
  public: {external: true}
