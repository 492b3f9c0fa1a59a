"""The state of PostgreSQL's files before Patroni starts.

Patroni takes any files for a database. After an interrupted restore, it would promote one that has
only a part of the log, and after an interrupted copy, it would wait forever.
"""

import logging
import os
import shutil

from .settings import DATA, VOLUME, Failure

# Exists from the start of a member without data until that member follows a primary, or is one.
INCOMPLETE = VOLUME / "incomplete"
# pg_basebackup and pgBackRest write this file last.
CONTROL_FILE = DATA / "global/pg_control"


def prepare(version: str) -> None:
    """Removes what an interrupted start has left. Fails if the data is from another major version."""
    if CONTROL_FILE.exists() and not INCOMPLETE.exists():
        _check_version(version)
        return

    INCOMPLETE.touch()
    _sync_volume()
    # The pattern includes the names to which Patroni moves the files of a failed attempt.
    for directory in VOLUME.glob(f"{DATA.name}*"):
        logging.info("removing the incomplete files in %s", directory)
        shutil.rmtree(directory)


def mark_complete() -> None:
    if INCOMPLETE.exists():
        INCOMPLETE.unlink()
        _sync_volume()


def _check_version(version: str) -> None:
    stored = (DATA / "PG_VERSION").read_text().strip()
    if stored != version:
        raise Failure(
            f"the data is from PostgreSQL {stored}, but the image has {version}: set "
            f"POSTGRES_VERSION={stored}, and upgrade with an export to a new stack"
        )


def _sync_volume() -> None:
    descriptor = os.open(VOLUME, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
