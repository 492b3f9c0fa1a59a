services:
  app:
    image: web:local
    # Traefik polls the addresses of the tasks, so a task keeps serving for a while after SIGTERM.
    command: sh -c 'trap "sleep 3; exit" TERM; httpd -f -p 8000 -h /www & wait'
    networks: [public, backend]
    ports:
      - {target: 8000, published: 8080, mode: "${PORT_MODE}"}
    secrets: [key]
    configs:
      - {source: page, target: /www/page.html}
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1:8000"], interval: 2s}
    deploy:
      replicas: 2
      endpoint_mode: ${ENDPOINT_MODE}
      placement: {constraints: [node.labels.tier == web]}
      labels:
        - traefik.enable=true
        - traefik.http.routers.web.rule=Host(`web.test`)
        - traefik.http.services.web.loadbalancer.server.port=8000

secrets:
  key: {file: key.bin}

configs:
  page: {file: page.html}

networks:
  public: {external: true}
  backend: {external: true}
