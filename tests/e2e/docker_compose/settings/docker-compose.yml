# Covers env files, published ports and service links.
version: "2.4"
services:
  app:
    image: busybox
    env_file: app.env
    environment: ["PLACE=${PLACE}"]
    command: sh -c 'mkdir /w; echo "$$GREETING from $$PLACE" > /w/index.html; exec httpd -f -p 80 -h /w'
    ports: ["8081:80", "53/udp"]
    volumes: ["./app.env:/host/app.env:ro"]
    depends_on: {other: {condition: service_healthy}}
    links: ["other:friend"]
    mem_limit: 64m
    stop_signal: SIGKILL
  other:
    image: busybox
    command: sleep 1000
    init: true
    healthcheck: {test: "true", interval: 200ms}
