"""The main process of a member. It runs etcd, Patroni and the upkeep, and exits if one of them does.

One container has both programs so that they stop in order: a primary needs etcd to hand over.
"""

import logging
import secrets
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress

import psycopg2

from . import archive, consensus, data_directory, database, etcd, patroni
from .settings import Failure, Settings
from .upkeep import PRIMARY_KEY, Upkeep

POLL_SECONDS = 0.1
HANDOVER_SECONDS = 10
PASSWORD_KEY = "password"


def run(settings: Settings) -> None:
    data_directory.prepare(settings.version)
    archive.write_config(settings)

    # The exception of `sys.exit` ends any wait, and the `finally` blocks stop the programs.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    command = consensus.prepare(settings.member, lambda: archive.check_before_founding(settings))
    store = subprocess.Popen(command)
    try:
        patroni.write_config(settings, _wait_for_password(settings.member, store))
        _run_patroni(settings, store)
    finally:
        store.terminate()
        store.wait()


def _wait_for_password(member: str, store: subprocess.Popen[bytes]) -> str:
    """Waits for a quorum, and returns the password with which the members connect to each other."""
    while store.poll() is None:
        with suppress(OSError):
            consensus.become_voter(member)
            etcd.put_if_absent(PASSWORD_KEY, secrets.token_hex(32))
            if password := etcd.get(PASSWORD_KEY):
                return password
        time.sleep(1)
    raise Failure(f"etcd has exited with code {store.returncode}")


def _run_patroni(settings: Settings, store: subprocess.Popen[bytes]) -> None:
    upkeep = Upkeep(settings)
    threads = [threading.Thread(target=work, daemon=True) for work in (upkeep.watch, upkeep.back_up)]

    server = subprocess.Popen(["patroni", patroni.CONFIG])
    try:
        for thread in threads:
            thread.start()
        while server.poll() is None and store.poll() is None and all(t.is_alive() for t in threads):
            time.sleep(5 * POLL_SECONDS)
        raise Failure("Patroni, etcd or the upkeep has ended: see the messages above")
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        _stop(settings.member, server)


def _stop(member: str, server: subprocess.Popen[bytes]) -> None:
    """Stops Patroni. A primary then sends its whole log, and releases its lock to a replica."""
    is_primary = False
    with suppress(OSError, psycopg2.Error):
        is_primary = patroni.primary_status() is not None
        if is_primary:
            logging.info("handing over to a replica")
            # This shortens the checkpoint of the shutdown, during which no client can write.
            with database.connect() as cursor:
                cursor.execute("CHECKPOINT")

    server.terminate()
    server.wait()

    # The stop of etcd could cause an election, and a container that is gone causes timeouts.
    deadline = time.monotonic() + HANDOVER_SECONDS
    while is_primary and time.monotonic() < deadline and not _has_successor(member):
        time.sleep(POLL_SECONDS)


def _has_successor(member: str) -> bool:
    try:
        return etcd.get(PRIMARY_KEY) not in (None, member)
    except OSError:
        return False
