# expect: {"ok": true, "services": {"web": {"image": "registry.example.com/shop:nightly", "command": ["serve", "web"], "entrypoint": ["/init"], "env": {"ROOTS": "/etc/ssl/roots.pem", "CURL_ROOTS": "/etc/ssl/roots.pem"}}, "worker": {"command": ["serve", "worker"], "env": {"ROOTS": "/etc/ssl/roots.pem"}}, "proxy": {"ports": ["ingress 9000:80/tcp"]}}}
# Covers nested merge keys, numbers interpolated from variables, and a variable without a value.
x-again: &again
  restart: unless-stopped
x-ready: &ready
  condition: service_healthy
x-probe: &probe
  interval: "${PROBE_INTERVAL:-30s}"
  timeout: "${PROBE_TIMEOUT:-1m30s}"
  retries: ${PROBE_RETRIES:-10}
  start_period: 10s
x-shop: &shop
  <<: *again
  image: "${SHOP_IMAGE:-registry.example.com/shop:nightly}"
  depends_on:
    cache:
      <<: *ready
  entrypoint: "/init"
  command: ["serve", "web"]
  environment:
    ROOTS: &roots "/etc/ssl/roots.pem"
    CURL_ROOTS: *roots
    API_KEY:
  volumes: ["shop:/data"]
services:
  cache:
    <<: *again
    image: redis:7
    platform: linux/amd64
    hostname: "${CACHE_HOST:-}"
    healthcheck:
      <<: *probe
      test: redis-cli ping
    ulimits: {nofile: {soft: 10032, hard: 10032}}
  web:
    <<: *shop
    healthcheck:
      <<: *probe
      test: ["CMD", "sh", "-c", 'printf "GET / HTTP/1.0\r\n\r\n" | nc 127.0.0.1 9000 | grep -q ok']
  worker:
    <<: *shop
    command: serve worker
  proxy:
    <<: *again
    image: nginx
    ports: ["${PROXY_PORT:-9000}:80/tcp"]
    depends_on: [web]
volumes:
  shop: {external: false}
