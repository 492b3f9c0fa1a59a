"""The periodic work of a running member.

It describes the member with files in the run directory, for which the checks in compose.yaml test:
`ready`, and `problem-NAME` for as long as a problem lasts.
"""

import hashlib
import logging
import subprocess
import threading
import time
from typing import Any, NoReturn

import psycopg2

from . import archive, consensus, data_directory, database, etcd, patroni
from .settings import RUN, Failure, Settings
from .stuck_replica import StuckReplica

READY = RUN / "ready"
INTERVAL_SECONDS = 2
MAX_LAG = "64MB"
MAX_ARCHIVE_BACKLOG_SECONDS = 60
FAILOVER_REPORT_SECONDS = 10 * 60
BACKUP_CHECK_SECONDS = 30 * 60
BACKUP_RETRY_SECONDS = 30

# The keys in etcd. The first names the primary, unless that has stopped in an orderly way.
PRIMARY_KEY = "primary"
FAILOVER_KEY = "failover"
APP_PASSWORD_KEY = "app-password-digest"

TRANSIENT_ERRORS = (OSError, psycopg2.Error, subprocess.CalledProcessError, Failure)


def announce_stop(member: str) -> None:
    """Records that the next change of the primary is no failover."""
    if etcd.get(PRIMARY_KEY) == member:
        etcd.delete(PRIMARY_KEY)


def set_problem(name: str, exists: bool) -> None:
    marker = RUN / f"problem-{name}"
    if exists != marker.exists():
        logging.info("the problem %r has %s", name, "begun" if exists else "ended")
        marker.touch() if exists else marker.unlink()


class Upkeep:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        # The start time and the timeline with which this member has last recorded itself as primary.
        self.term: tuple[str, int] | None = None
        self.is_promoted = threading.Event()
        self.stuck_replica = StuckReplica()

    def watch(self) -> NoReturn:
        while True:
            try:
                if status := patroni.primary_status():
                    self._tend_primary(status)
                else:
                    self._tend_replica()
            except TRANSIENT_ERRORS as error:
                # Patroni logs the cause, which is usually a start or a failover.
                logging.debug("failed to examine the member: %s", error)
            except Exception:
                # An unexpected response is no reason to stop a database.
                logging.exception("failed to examine the member")
            time.sleep(INTERVAL_SECONDS)

    def back_up(self) -> NoReturn:
        delay = BACKUP_CHECK_SECONDS
        is_new_primary = False
        while True:
            if self.is_promoted.wait(delay):
                self.is_promoted.clear()
                is_new_primary = True

            try:
                if patroni.primary_status():
                    self._tend_archive(is_new_primary)
                    is_new_primary = False
                set_problem("backup", False)
                delay = BACKUP_CHECK_SECONDS if not is_new_primary else BACKUP_RETRY_SECONDS
            except Exception as error:
                logging.error("failed to back up: %s", error)
                set_problem("backup", True)
                delay = BACKUP_RETRY_SECONDS

    def _tend_archive(self, is_new_primary: bool) -> None:
        archive.create()
        if is_new_primary:
            archive.fill_gaps()
            # pgBackRest refuses a backup until a checkpoint has recorded the new timeline.
            with database.connect() as cursor:
                cursor.execute("CHECKPOINT")
        archive.back_up_if_due(is_forced=is_new_primary and etcd.get(FAILOVER_KEY) is not None)

    def _tend_primary(self, status: dict[str, Any]) -> None:
        data_directory.mark_complete()
        member = self.settings.member
        term = (status["postmaster_start_time"], status["timeline"])
        if term != self.term:
            if etcd.get(PRIMARY_KEY) not in (None, member):
                etcd.put(FAILOVER_KEY, member, FAILOVER_REPORT_SECONDS)
            etcd.put(PRIMARY_KEY, member)
            self.term = term
            self.is_promoted.set()

        READY.touch()
        set_problem("lag", False)
        set_problem("archive", archive.backlog_seconds() > MAX_ARCHIVE_BACKLOG_SECONDS)
        set_problem("failover", etcd.get(FAILOVER_KEY) == member)
        consensus.hand_over_leadership(member)

        # Without a synchronous replica, the commit would block this thread.
        if any(replica["sync_state"] == "quorum" for replica in status.get("replication", [])):
            self._apply_changed_password()

    def _apply_changed_password(self) -> None:
        """Applies each value of APP_PASSWORD once, so that later changes in SQL remain."""
        digest = hashlib.sha256(self.settings.app_password.encode()).hexdigest()
        applied = etcd.get(APP_PASSWORD_KEY)
        if applied == digest:
            return

        # The bootstrap has applied the first value.
        if applied is not None:
            with database.connect() as cursor:
                database.set_password(cursor, database.APP, self.settings.app_password)
        etcd.put(APP_PASSWORD_KEY, digest)

    def _tend_replica(self) -> None:
        set_problem("archive", False)
        set_problem("failover", False)

        status = patroni.status_if("/replica")
        is_streaming = status is not None and status.get("replication_state") == "streaming"
        if is_streaming:
            data_directory.mark_complete()
            self.stuck_replica.reset()

        is_following = is_streaming and patroni.status_if(f"/replica?lag={MAX_LAG}") is not None
        set_problem("lag", not is_following)
        # An update stops the next member once this one is ready, so it must be able to take over.
        if is_following and not READY.exists() and patroni.status_if("/quorum"):
            READY.touch()

        # A client can connect in the moment before the nodes learn of a demotion. A pool would keep
        # that read-only connection.
        if status:
            with database.connect() as cursor:
                database.disconnect_applications(cursor, only_on_replica=True)
        if not is_streaming:
            self.stuck_replica.copy_again_if_stuck()
