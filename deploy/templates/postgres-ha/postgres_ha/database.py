"""Connections to PostgreSQL as its superuser, and the roles of applications."""

import os
import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager

import psycopg2
from psycopg2.extensions import cursor as Cursor
from psycopg2.extensions import encrypt_password
from psycopg2.sql import SQL, Identifier

from . import patroni
from .settings import RUN, Failure

# The name of the application's database, and of the role that owns it.
APP = "app"
INTERNAL_ROLES = (patroni.SUPERUSER, patroni.REPLICATION_USER)
CONNECT_TIMEOUT_SECONDS = 5
FLUSH_TIMEOUT_SECONDS = 120


@contextmanager
def connect(host: str = str(RUN), database: str = "postgres") -> Iterator[Cursor]:
    """Connects to a member, by default to this one."""
    connection = psycopg2.connect(
        host=host,
        dbname=database,
        user=patroni.SUPERUSER,
        password=patroni.password(),
        connect_timeout=CONNECT_TIMEOUT_SECONDS,
    )
    with closing(connection):
        connection.autocommit = True
        yield connection.cursor()


def primary() -> str:
    host = patroni.find_primary()
    if not host:
        raise Failure("no member is the primary: see 'patronictl list'")
    return host


def client_environment(host: str) -> dict[str, str]:
    """Returns the environment in which the client programs connect to a member."""
    login = {"PGHOST": host, "PGUSER": patroni.SUPERUSER, "PGPASSWORD": patroni.password()}
    return {**os.environ, **login}


def create_app(cursor: Cursor, password: str) -> None:
    """Creates the application's role and database, unless a restore has brought them."""
    if not _has_role(cursor, APP):
        cursor.execute(f"CREATE ROLE {APP}")
    set_password(cursor, APP, password)

    cursor.execute("SELECT FROM pg_database WHERE datname = %s", [APP])
    if not cursor.rowcount:
        cursor.execute(f"CREATE DATABASE {APP} OWNER {APP}")


def set_password(cursor: Cursor, role: str, password: str) -> None:
    # The server gets only the hash, so that no log can have the password.
    hashed = encrypt_password(password, role, cursor, "scram-sha-256")
    cursor.execute(SQL("ALTER ROLE {} LOGIN PASSWORD %s").format(Identifier(role)), [hashed])


def add_login(cursor: Cursor, role: str, password: str) -> None:
    """Adds a user that acts as the application's role, which therefore owns all that it creates."""
    if not re.fullmatch(r"[a-z_][a-z0-9_]{0,62}", role):
        raise Failure(f"invalid user {role!r}: expected lowercase letters, digits and _")
    if _has_role(cursor, role):
        raise Failure(f"the role {role} exists: choose a new name")
    if not password:
        raise Failure("the password is empty: pass it on standard input, with 'swarmctl exec -i'")

    cursor.execute("BEGIN")
    cursor.execute(SQL("CREATE ROLE {} IN ROLE {}").format(Identifier(role), Identifier(APP)))
    cursor.execute(SQL("ALTER ROLE {} SET role = {}").format(Identifier(role), Identifier(APP)))
    set_password(cursor, role, password)
    cursor.execute("COMMIT")


def remove_login(cursor: Cursor, role: str) -> None:
    """Ends the sign-ins of a user, unless a client is still connected with it."""
    if role in INTERNAL_ROLES or not _has_role(cursor, role):
        raise Failure(f"no application has the user {role}")

    cursor.execute("SELECT FROM pg_stat_activity WHERE usename = %s", [role])
    if cursor.rowcount:
        raise Failure(f"{cursor.rowcount} connections still use {role}: update their services first")
    cursor.execute(SQL("ALTER ROLE {} NOLOGIN PASSWORD NULL").format(Identifier(role)))


def disconnect_applications(cursor: Cursor, only_on_replica: bool) -> None:
    cursor.execute(
        """SELECT pg_terminate_backend(pid, 1000) FROM pg_stat_activity
           WHERE backend_type = 'client backend' AND usename NOT IN %s
           AND (pg_is_in_recovery() OR NOT %s)""",
        [INTERNAL_ROLES, only_on_replica],
    )


def flush_log(cursor: Cursor) -> None:
    """Waits until a primary has archived its log, which it otherwise does once a minute."""
    # A restore to a time succeeds only if the log has a later commit.
    cursor.execute("SELECT pg_current_xact_id()")
    cursor.execute("SELECT pg_walfile_name(pg_switch_wal() - 1) || '.ready'")
    (marker,) = cursor.fetchall()[0]

    deadline = time.monotonic() + FLUSH_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        cursor.execute(
            "SELECT FROM pg_ls_archive_statusdir() WHERE name LIKE '%%.ready' AND name <= %s", [marker]
        )
        if not cursor.rowcount:
            return
        time.sleep(0.2)
    raise Failure("the log is not archived yet: see the primary's log, and 'swarmctl doctor'")


def has_synchronous_replica(cursor: Cursor) -> bool:
    cursor.execute("SELECT FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'")
    return cursor.rowcount > 0


def has_log_from(cursor: Cursor, position: int) -> bool:
    """Returns whether a primary still has the segment with a position in its log."""
    # The names are compared without their timelines.
    cursor.execute(
        """SELECT FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'
           AND substr(name, 9) <= substr(pg_walfile_name('0/1'::pg_lsn + %s), 9)""",
        [position],
    )
    return cursor.rowcount > 0


def _has_role(cursor: Cursor, role: str) -> bool:
    cursor.execute("SELECT FROM pg_roles WHERE rolname = %s", [role])
    return cursor.rowcount > 0
