# env: {"EMAIL": "a@example.com", "USERNAME": "admin", "HASHED_PASSWORD": "$2y$05$k1.bcd/E"}
# expect: {"ok": true, "services": {"traefik": {"labels": {"traefik.http.middlewares.auth.basicauth.users": "admin:$2y$05$k1.bcd/E", "traefik.http.routers.api.rule": "Host(`traefik.example.com`)"}, "ports": ["host 80:80/tcp", "host 443:443/tcp"]}}}
version: '3.9'
services:
  traefik:
    image: traefik:v3.1
    command:
      - --api.dashboard=true
      - --providers.swarm=true
      - --providers.swarm.exposedbydefault=false
      - --entrypoints.https.address=:443
      - --certificatesresolvers.le.acme.email=${EMAIL?Variable not set}
    ports:
      - {target: 80, published: 80, mode: host}
      - target: 443
        published: 443
        protocol: tcp
        mode: host
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - certificates:/certificates
    networks: [public]
    deploy:
      mode: global
      placement:
        constraints:
          - node.role == manager
      labels:
        traefik.enable: "true"
        traefik.http.routers.api.rule: Host(`traefik.${DOMAIN:-example.com}`)
        traefik.http.middlewares.auth.basicauth.users: ${USERNAME?no user}:${HASHED_PASSWORD?no password}
volumes:
  certificates:
networks:
  public:
    driver: overlay
    attachable: true
