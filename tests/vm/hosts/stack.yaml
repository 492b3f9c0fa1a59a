# The stack of `cargo xtask vm hosts`. The timeouts allow for emulation.
services:
  db:
    image: postgres:test
    command: [start, -c, fsync=on]
    environment:
      POSTGRES_PASSWORD: secret
    ports: ["5432:5432"]
    volumes: ["data:/data"]
    stop_signal: SIGINT
    stop_grace_period: 60s
    deploy:
      placement:
        constraints: [node.hostname == vm2]
  web:
    image: busybox:latest
    command: [sh, /probe.sh]
    environment:
      NAME: "web-{{.Node.Hostname}}"
      PEER: web
    ports:
      - "8000:80"
      - {target: 80, published: 8080, mode: host}
    volumes: ["/srv/probe.sh:/probe.sh:ro"]
    stop_signal: SIGUSR1
    stop_grace_period: 60s
    deploy:
      mode: global
      resources:
        limits: {memory: 64M, pids: 100}
volumes:
  data:
