"""Connections to the stack's PostgreSQL service."""

from contextlib import closing, contextmanager
from pathlib import Path

import psycopg2
from psycopg2.extras import RealDictCursor


@contextmanager
def transaction():
    """Yields a cursor, and commits unless the block raises an exception."""
    password = Path("/run/secrets/notes_password").read_text().strip()
    connection = psycopg2.connect(host="db", user="postgres", password=password, connect_timeout=5)
    with closing(connection), connection:
        yield connection.cursor(cursor_factory=RealDictCursor)
