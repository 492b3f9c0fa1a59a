# PostgreSQL on three nodes. Each member runs Patroni and its consensus store etcd, and the primary
# archives its log with pgBackRest. Applications connect to STACK_postgres as the user "app".

x-variables:
  APP_PASSWORD: {generate: password}

services:
  postgres:
    build:
      context: .
      args:
        POSTGRES_VERSION: ${POSTGRES_VERSION:-17}
    hostname: "member-{{.Task.Slot}}"
    init: true
    environment:
      STACK: '{{index .Service.Labels "com.docker.stack.namespace"}}'
      ARCHIVE_URL: ${ARCHIVE_URL:?the S3 bucket for the log, as https://HOST/BUCKET}
      ARCHIVE_REGION: ${ARCHIVE_REGION:-us-east-1}
      ARCHIVE_KEY_ID: ${ARCHIVE_KEY_ID:?the ID of the bucket's access key}
      ARCHIVE_CA: ${ARCHIVE_CA:-}
      ARCHIVE_DAYS: ${ARCHIVE_DAYS:-14}
      RESTORE_FROM: ${RESTORE_FROM:-}
      RESTORE_TIME: ${RESTORE_TIME:-}
    secrets: [app_password, archive_key, archive_password]
    volumes: ["data:/var/lib/postgresql"]
    # The configuration files have passwords, and stay in memory.
    tmpfs: ["/run/postgresql:uid=999,mode=700"]
    shm_size: 1g
    stop_grace_period: 2m

    # A member is ready once it is the primary or has caught up, which can take hours for a new one.
    healthcheck:
      test: test -e /run/postgresql/ready && patroni-status /liveness
      interval: 10s
      retries: 6
      start_period: 24h
      start_interval: 1s
    x-checks:
      primary:
        command: [patroni-status, /primary, '"role": "primary"']
        interval: 500ms
        timeout: 3s
        traffic: true
      failover:
        command: test ! -e /run/postgresql/problem-failover
        interval: 5s
        problem: has become the primary within the last ten minutes, because the previous one failed
        remedy: no commit is lost; find out why the member or its node failed
      lag:
        command: test ! -e /run/postgresql/problem-lag
        interval: 5s
        problem: does not follow the primary, or is more than 64 MB behind
        remedy: check the member's log, its disk and its network
      archive:
        command: test ! -e /run/postgresql/problem-archive
        interval: 5s
        problem: cannot archive its log, so new commits cannot be restored, and its disk fills up
        remedy: check the bucket, ARCHIVE_URL and the access key; the log has the error
      backup:
        command: test ! -e /run/postgresql/problem-backup
        interval: 5s
        problem: cannot write a base backup to the archive
        remedy: check the bucket, ARCHIVE_URL and the access key; the log has the error

    # A client of etcd or Patroni controls the database, so only the members may connect to those.
    x-allow:
      ingress:
        - any,port=5432
        - service=postgres
    deploy:
      replicas: 3
      placement:
        max_replicas_per_node: 1
      update_config:
        x-ready-timeout: 30m
        failure_action: rollback

volumes:
  data:
    name: "{{.Service.Name}}-{{.Task.Slot}}"
    x-on-node-loss: rebuild

secrets:
  app_password: {environment: APP_PASSWORD}
  archive_key: {environment: ARCHIVE_KEY}
  # It encrypts the archive. Keep a copy outside the cluster: no restore works without it.
  archive_password: {environment: ARCHIVE_PASSWORD}
