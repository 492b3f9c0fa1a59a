# expect: {"ok": true, "warnings": [], "services": {"site": {"env": {"WORDPRESS_DB_HOST": "db", "WORDPRESS_DB_PASSWORD_FILE": "/run/secrets/db_password"}, "log_options": {"max-size": "5m"}, "networks": ["stack_back", "web"]}, "db": {"log_options": {"max-size": "5m"}, "networks": ["stack_back"]}}}
version: "3.8"

x-logging: &logging
  driver: "json-file"
  options:
    max-size: "5m"
    max-file: "3"

x-deploy: &deploy
  replicas: 1
  restart_policy:
    condition: on-failure
    delay: 5s
    max_attempts: 3

services:
  db:
    image: mariadb:11
    logging: *logging
    environment: &db-env
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD_FILE: /run/secrets/db_password
      MARIADB_RANDOM_ROOT_PASSWORD: "1"
    volumes:
      - db:/var/lib/mysql
    secrets: [db_password]
    networks: [back]
    deploy:
      <<: *deploy
      placement:
        constraints: [node.labels.db == true]

  site:
    image: wordpress:6-apache
    logging: *logging
    depends_on: [db]
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/db_password
    volumes:
      - content:/var/www/html
    secrets:
      - db_password
    networks:
      - back
      - web
    deploy:
      <<: *deploy
      replicas: 2
      update_config: {parallelism: 1, order: start-first}
      labels:
        - traefik.enable=true
        - traefik.http.routers.blog.rule=Host(`blog.example.com`)
        - traefik.http.services.blog.loadbalancer.server.port=80

volumes:
  db:
  content:
    labels: {swarm.sharing: all}

secrets:
  db_password:
    external: true

networks:
  back:
  web:
    external: true
