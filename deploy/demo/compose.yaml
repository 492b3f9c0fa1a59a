# Demo stack: three replicas of a small web application that counts visits in Redis. Every node
# serves it as demo.test through a route, and on port 8080 through nginx. images.sh builds the
# images locally, so no registry is required.
#
#   swarmctl stack deploy -c deploy/demo/compose.yaml demo
#   curl -k --resolve demo.test:443:NODE-ADDRESS https://demo.test/
#   curl http://ANY-NODE:8080/

services:
  nginx:
    image: demo/nginx:1
    ports:
      - target: 80
        published: 8080
        protocol: tcp
        mode: ingress
    networks:
      - app
    configs:
      - source: nginx_conf
        target: /etc/nginx/nginx.conf
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1/nginx-health"]
      interval: 2s
      retries: 5
      start_period: 10s
    deploy:
      replicas: 1
      update_config:
        order: start-first
      restart_policy:
        condition: any
        delay: 1s

  web:
    image: demo/web:1
    x-http: demo.test:8000,scheme=both
    environment:
      TASK_NAME: "{{.Task.Name}}"
      NODE_NAME: "{{.Node.Hostname}}"
      REDIS: redis:6379
    networks:
      - app
    secrets:
      - web_secret
    healthcheck:
      test: ["CMD", "/usr/bin/demo-web", "check"]
      interval: 2s
      retries: 5
      start_period: 10s
    stop_grace_period: 10s
    deploy:
      replicas: 3
      update_config:
        parallelism: 1
        order: start-first
        failure_action: rollback
      restart_policy:
        condition: any
        delay: 1s
      resources:
        limits:
          memory: 64M

  redis:
    image: demo/redis:1
    command: ["redis-server", "/etc/redis/redis.conf"]
    networks:
      - app
    volumes:
      - redis_data:/data
    healthcheck:
      test: ["CMD", "redis-cli", "ping"]
      interval: 2s
      retries: 5
      start_period: 10s
    deploy:
      replicas: 1
      restart_policy:
        condition: any
        delay: 1s

networks:
  app:
    driver: overlay

volumes:
  redis_data:

configs:
  nginx_conf:
    file: ./nginx.conf

secrets:
  web_secret:
    file: ./web_secret.txt
