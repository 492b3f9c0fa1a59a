# A Flask application with PostgreSQL. docs/tutorials/web-application.md deploys and operates it.
services:
  web:
    image: notes/app
    build:
      context: app
      args:
        BASE: ${PYTHON_IMAGE:-dependencies}
    secrets: [notes_password]
    x-http: ${NOTES_HOST:-notes.test}:8000
    healthcheck:
      test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/health')"]
      start_period: 2m
      start_interval: 1s
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      replicas: 2
      update_config: {order: start-first, failure_action: rollback, monitor: 3s}
      resources:
        limits: {memory: 256M}

  migrate:
    image: notes/app
    command: python3 migrate.py
    restart: "no"
    secrets: [notes_password]
    depends_on:
      db: {condition: service_healthy}

  db:
    image: ${POSTGRES_IMAGE:-postgres:17}
    user: postgres
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/notes_password
      PGDATA: /var/lib/postgresql/data/pgdata
    secrets: [notes_password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready -h 127.0.0.1
      start_period: 2m
      start_interval: 1s
    deploy:
      placement:
        constraints: [node.labels.database == true]

volumes:
  data:
    x-backup:
      target: backups
      schedule: "0 3 * * *"
      keep: {daily: 7, weekly: 4}
      before: cd /var/lib/postgresql/data; rm -rf dump; pg_basebackup -D dump --checkpoint fast
      restore: cd /var/lib/postgresql/data; rm -rf pgdata; mv dump pgdata
      healthcheck: true

secrets:
  notes_password:
    external: true
