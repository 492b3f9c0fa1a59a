"""Typical Testcontainers usage: starts a disposable PostgreSQL container and queries it through its published port."""

import psycopg2
from testcontainers.community.postgres import PostgresContainer

with PostgresContainer("postgres:test") as server:
    address = {"host": server.get_container_host_ip(), "port": server.get_exposed_port(5432)}
    credentials = {"user": server.username, "password": server.password, "dbname": server.dbname}
    with psycopg2.connect(**address, **credentials) as connection, connection.cursor() as cursor:
        cursor.execute("CREATE TABLE numbers AS SELECT generate_series(1, 1000) AS n")
        cursor.execute("SELECT sum(n) FROM numbers")
        print(cursor.fetchone()[0])
