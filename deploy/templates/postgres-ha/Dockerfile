FROM debian:trixie-slim
ARG DEBIAN_FRONTEND=noninteractive

# The user's ID is fixed, because it owns the files in the volumes.
ARG PACKAGES="ca-certificates etcd-server patroni pgbackrest python3-etcd"
RUN apt-get update \
    && apt-get install --yes --no-install-recommends passwd \
    && useradd --system --uid 999 --user-group --home-dir /var/lib/postgresql postgres \
    && install -d -o postgres -g postgres /var/lib/postgresql \
    && apt-get install --yes --no-install-recommends $PACKAGES \
    && echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf \
    && rm -rf /var/lib/apt/lists/* /etc/pgbackrest.conf

# Debian has one major version. The repository of the PostgreSQL project has the others, and the
# releases of Patroni and pgBackRest that support them.
ARG POSTGRES_VERSION
RUN apt-get update \
    && if ! apt-get install --simulate "postgresql-$POSTGRES_VERSION" >/dev/null; then \
        /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y \
        && apt-get install --yes --no-install-recommends patroni pgbackrest; \
    fi \
    && apt-get install --yes --no-install-recommends "postgresql-$POSTGRES_VERSION" \
    && rm -rf /var/lib/apt/lists/*

COPY postgres_ha /opt/postgres_ha
COPY --chmod=755 patroni-status postgres-ha /usr/local/bin/
RUN chmod -R a+rX /opt/postgres_ha && python3 -m compileall -q /opt/postgres_ha

ENV PATH=/usr/lib/postgresql/$POSTGRES_VERSION/bin:$PATH \
    POSTGRES_VERSION=$POSTGRES_VERSION \
    LANG=C.UTF-8 \
    PATRONICTL_CONFIG_FILE=/run/postgresql/patroni.yml \
    PGBACKREST_CONFIG=/run/postgresql/pgbackrest.conf \
    PGBACKREST_STANZA=main
USER postgres
CMD ["postgres-ha", "member"]
