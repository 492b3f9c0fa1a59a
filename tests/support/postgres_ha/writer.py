"""Inserts rows through the service's name and into each member, and records what was acknowledged.

Usage: writer.py DIRECTORY HOST...

Each host gets a file in DIRECTORY with one line for each attempt, with times in seconds:

    ok START END ID TIMELINE
    error START END
"""

import os
import sys
import threading
import time
import uuid
from contextlib import closing, suppress
from pathlib import Path
from typing import NoReturn, TextIO

import psycopg2

INSERT = """INSERT INTO orders VALUES (%s)
            RETURNING substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"""
WRITES_PER_CONNECTION = 20
PAUSE_SECONDS = 0.1


def write(host: str, log: TextIO) -> None:
    """Uses one connection for a while, so that both old and new connections meet each fault."""
    # Without keepalives, a client that awaits a reply never notices that its server is cut off.
    connection = psycopg2.connect(
        host=host,
        dbname="app",
        connect_timeout=2,
        keepalives_idle=1,
        keepalives_interval=1,
        tcp_user_timeout=3000,
    )
    with closing(connection):
        connection.autocommit = True
        cursor = connection.cursor()
        for _ in range(WRITES_PER_CONNECTION):
            row, start = uuid.uuid4().hex, time.time()
            cursor.execute(INSERT, [row])
            timeline = cursor.fetchall()[0][0]
            log.write(f"ok {start} {time.time()} {row} {int(timeline, 16)}\n")
            time.sleep(PAUSE_SECONDS)


def keep_writing(directory: Path, host: str) -> NoReturn:
    # A replica rejects every attempt, so direct connections are tried less often.
    pause = 1 if host.startswith("member-") else PAUSE_SECONDS
    with (directory / f"{host}.{os.uname().nodename}").open("a", buffering=1) as log:
        while True:
            start = time.time()
            with suppress(psycopg2.Error):
                write(host, log)
                continue
            log.write(f"error {start} {time.time()}\n")
            time.sleep(pause)


def main() -> None:
    for host in sys.argv[2:]:
        threading.Thread(target=keep_writing, args=(Path(sys.argv[1]), host)).start()


if __name__ == "__main__":
    main()
