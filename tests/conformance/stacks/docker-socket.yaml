# expect: {"ok": true, "warnings_contain": ["docker-socket.yaml:9:9: services.proxy.volumes: this mount grants full access to the cluster's Docker API"]}
services:
  proxy:
    image: traefik:3
    command: --providers.swarm.endpoint=unix:///var/run/docker.sock
    ports: ["80:80", "443:443"]
    volumes:
      # A read-only mount does not restrict API access through the socket.
      - "/var/run/docker.sock:/var/run/docker.sock:ro"
    deploy: {placement: {constraints: ["node.role == manager"]}}
