"""Copies all databases and roles to a new stack, which may have a later major version.

The export closes the databases first, so that no commit comes after the copy. The dump has that
setting too, so the new databases stay closed until the import has seen the dump's end.
"""

import re
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import BinaryIO

from psycopg2.extensions import cursor as Cursor
from psycopg2.sql import SQL, Identifier, Literal

from . import database
from .settings import Failure

# Superusers are exempt from a limit of connections.
CLOSED = 0
UNLIMITED = -1
END_OF_DUMP = b"-- PostgreSQL database cluster dump complete"
CHUNK_BYTES = 64 * 1024
TAIL_BYTES = 256
INTERNAL_ROLE = re.compile(f"(CREATE|ALTER) ROLE ({'|'.join(database.INTERNAL_ROLES)})[ ;]".encode())


def export(output: BinaryIO) -> None:
    host = database.primary()
    with database.connect(host) as cursor:
        _limit_connections(cursor, CLOSED)
        database.disconnect_applications(cursor, only_on_replica=False)

    environment = database.client_environment(host)
    with subprocess.Popen(["pg_dumpall"], env=environment, stdout=subprocess.PIPE) as dump:
        output.writelines(without_internal_roles(dump.stdout or []))
    if dump.returncode != 0:
        raise Failure("the export failed: repeat it, or let applications in with 'postgres-ha open'")


def without_internal_roles(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Omits the roles whose passwords differ in each stack. They precede the first database."""
    is_in_database = False
    for line in lines:
        is_in_database = is_in_database or line.startswith(b"\\connect")
        if is_in_database or not INTERNAL_ROLE.match(line):
            yield line


def load(dump: BinaryIO, app_password: str) -> None:
    chunk = dump.read(CHUNK_BYTES)
    if not chunk:
        raise Failure("the dump is empty: pass it on standard input, with 'swarmctl exec -i'")

    host = database.primary()
    _remove_empty_app(host)

    environment = database.client_environment(host)
    psql = ["psql", "--no-psqlrc", "--quiet", "--output=/dev/null", "--set=ON_ERROR_STOP=1"]
    tail = b""
    client = subprocess.Popen(psql, env=environment, stdin=subprocess.PIPE)
    # psql closes the pipe at its first error.
    with suppress(BrokenPipeError), client:
        while chunk and client.stdin:
            client.stdin.write(chunk)
            tail = (tail + chunk)[-TAIL_BYTES:]
            chunk = dump.read(CHUNK_BYTES)
    if client.wait() != 0 or END_OF_DUMP not in tail:
        raise Failure("the import is incomplete: install a new stack, and repeat the import there")

    # A dump has no statistics for the query planner.
    subprocess.run(["vacuumdb", "--all", "--analyze-only", "--quiet"], env=environment, check=True)
    with database.connect(host) as cursor:
        database.create_app(cursor, app_password)
    reopen()


def reopen() -> None:
    with database.connect(database.primary()) as cursor:
        _limit_connections(cursor, UNLIMITED)


def _remove_empty_app(host: str) -> None:
    """Removes what the dump creates again. Fails if the stack has been used."""
    in_use = Failure("this stack already has data: import into a new one")
    with database.connect(host) as cursor:
        if _databases(cursor) != [database.APP]:
            raise in_use

    with database.connect(host, database.APP) as cursor:
        # 16384 is the first ID of an object that initdb has not created.
        cursor.execute("SELECT FROM pg_class WHERE oid >= 16384")
        if cursor.rowcount:
            raise in_use

    with database.connect(host) as cursor:
        cursor.execute(f"DROP DATABASE {database.APP} WITH (FORCE)")
        cursor.execute(f"DROP ROLE {database.APP}")


def _limit_connections(cursor: Cursor, limit: int) -> None:
    for name in _databases(cursor):
        cursor.execute(SQL("ALTER DATABASE {} CONNECTION LIMIT {}").format(Identifier(name), Literal(limit)))


def _databases(cursor: Cursor) -> list[str]:
    cursor.execute("SELECT datname FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres'")
    return [name for (name,) in cursor.fetchall()]
