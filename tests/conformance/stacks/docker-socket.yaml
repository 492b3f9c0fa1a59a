# expect: {"ok": true, "warnings_contain": ["docker-socket.yaml:9:9: services.proxy.volumes: this mount grants full access to the cluster's Docker API"]}
services:
  proxy:
    image: traefik:3
    command: --providers.swarm.endpoint=unix:///var/run/docker.sock
    ports: ["80:80", "443:443"]
    volumes:
      # Only a read-only mount restricts the API.
      - "/var/run/docker.sock:/var/run/docker.sock"
    deploy: {placement: {constraints: ["node.role == manager"]}}
