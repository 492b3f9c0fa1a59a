services:
  traefik:
    image: traefik:test
    command:
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=public
      - --providers.swarm.refreshSeconds=1
      - --entryPoints.http.address=:80
      - --serversTransport.forwardingTimeouts.dialTimeout=1s
      - --global.checkNewVersion=false
    networks: [public]
    ports:
      - {target: 80, published: 80, mode: "${PORT_MODE}"}
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
    deploy:
      endpoint_mode: ${ENDPOINT_MODE}
      placement: {constraints: [node.hostname == m1]}

networks:
  public: {external: true}
