# Creates objects of every kind, and a client for each role, for the page tests and the screenshots.
set -e
printf 'hunter2' | swarmctl secret create api_token -
printf 'server {\n  listen 80; # <img src=x onerror=alert(1)>\n}\n' > site.conf
printf 'hunter2' > password
cat > shop.yaml <<'YAML'
x-idle: &idle {image: busybox, command: sleep 1000, stop_signal: SIGKILL}
services:
  web:
    <<: *idle
    deploy: {replicas: 3, resources: {limits: {memory: 64m, cpus: "0.5"}}}
    ports: ["8080:80"]
    x-http: shop.test/cart:80
    configs: [site]
    environment: {API_KEY: sesame}
    secrets: [{source: password, x-env: DB_PASSWORD}]
    post_start: [{command: touch /tmp/ready}]
  db:
    <<: *idle
    deploy: {placement: {constraints: [node.role == worker]}}
    volumes: ["data:/data"]
    secrets: [password]
volumes: {data: {}}
configs: {site: {file: site.conf}}
secrets: {password: {file: password}}
YAML
swarmctl stack deploy -d -c shop.yaml shop
mkdir backups
swarmctl backup-target create --local nas "$PWD/backups"
swarmctl network create spare
swarmctl volume create scratch
swarmctl run -d --name cache --stop-signal KILL -e TOKEN=hunter2 busybox \
  sh -c 'echo "<img src=x onerror=alert(1)>"; sleep 1000'
swarmctl user invite --role admin admin > admin.link
swarmctl user invite --role operator --stack shop operator > operator.link
swarmctl user invite --role viewer viewer > viewer.link
swarmctl client create --role viewer viewer-laptop
