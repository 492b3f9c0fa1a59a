"""This member's place in the etcd cluster.

A member without data never takes the identity of an earlier one, because Raft would count on entries
that it has lost. It replaces that member, as a learner first. A new cluster needs the statement of all
three members that they have no data, so silence never starts a second one.

See https://etcd.io/docs/v3.5/op-guide/runtime-configuration/.
"""

import logging
import shutil
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

from . import etcd
from .settings import MEMBERS, VOLUME

DATA = VOLUME / "etcd"
ID_FILE = DATA / "id"
PEER_PORT = 2380
# A member listens on this port for as long as it has no data.
EMPTY_PORT = 2381
FOUNDER = MEMBERS[0]

Member = dict[str, Any]


def prepare(name: str, before_founding: Callable[[], None]) -> list[str]:
    """Waits until this member can start etcd, and returns the command."""
    if _was_removed(name):
        logging.info("another copy of this member has replaced it, so it joins again")
        shutil.rmtree(DATA)
    if (DATA / "member/wal").exists():
        return _command(name, "existing", [_peer_url(name)])

    logging.info("waiting for the other members")
    with socket.create_server(("", EMPTY_PORT)) as listener:
        listener.settimeout(1)
        while True:
            if peer_urls := _try_to_join(name):
                return _command(name, "existing", peer_urls)
            if name == FOUNDER and all(map(_is_empty, _others(name))):
                before_founding()
                return _command(name, "new", [_peer_url(name)])
            with suppress(TimeoutError):
                listener.accept()[0].close()


def become_voter(name: str) -> None:
    """Promotes the running etcd if it is a learner. Raises OSError until that is possible."""
    status = etcd.call("maintenance/status", {})
    own_id = status["header"]["member_id"]
    if status.get("isLearner"):
        found = _find_cluster(name)
        if not found:
            raise OSError("no other member responds")
        etcd.call("cluster/member/promote", {"ID": own_id}, found[0])

    if not ID_FILE.exists():
        partial = ID_FILE.with_suffix(".partial")
        partial.write_text(own_id)
        partial.rename(ID_FILE)


def hand_over_leadership(name: str) -> None:
    """Makes another member the leader of etcd, if this one is.

    A new leader renews all leases. If the primary's node led etcd too, its failure would therefore
    be noticed only after an election and a full lease.
    """
    status = etcd.call("maintenance/status", {})
    if status.get("leader") != status["header"]["member_id"]:
        return

    for other in _others(name):
        with suppress(OSError):
            target = etcd.call("maintenance/status", {}, other)
            if not target.get("isLearner") and target.get("leader") == status["leader"]:
                etcd.call("maintenance/transfer-leadership", {"targetID": target["header"]["member_id"]})
                return


def _was_removed(name: str) -> bool:
    own_id = ID_FILE.read_text() if ID_FILE.exists() else ""
    found = _find_cluster(name) if own_id else None
    return found is not None and all(member["ID"] != own_id for member in found[1])


def _try_to_join(name: str) -> list[str] | None:
    """Adds this member to a cluster that has a quorum, and returns the URLs of all members."""
    found = _find_cluster(name)
    if not found:
        return None

    host, members = found
    urls = [_peer_url(name)]
    try:
        for member in members:
            if member["peerURLs"] == urls:
                etcd.call("cluster/member/remove", {"ID": member["ID"]}, host)
        added = etcd.call("cluster/member/add", {"peerURLs": urls, "isLearner": True}, host)
    except OSError:
        # etcd admits one learner at a time, and only if all members have been connected for a while.
        time.sleep(1)
        return None
    return [member["peerURLs"][0] for member in added["members"]]


def _find_cluster(name: str) -> tuple[str, list[Member]] | None:
    """Returns another member that has a quorum, and the list of members."""
    for other in _others(name):
        with suppress(OSError):
            return other, etcd.call("cluster/member/list", {"linearizable": True}, other)["members"]
    return None


def _is_empty(name: str) -> bool:
    try:
        socket.create_connection((name, EMPTY_PORT), etcd.TIMEOUT_SECONDS).close()
    except OSError:
        return False
    return True


def _others(name: str) -> list[str]:
    return [other for other in MEMBERS if other != name]


def _peer_url(name: str) -> str:
    return f"http://{name}:{PEER_PORT}"


def _command(name: str, state: str, peer_urls: list[str]) -> list[str]:
    cluster = ",".join(f"{urlsplit(url).hostname}={url}" for url in peer_urls)
    return [
        "etcd",
        f"--name={name}",
        f"--data-dir={DATA}",
        f"--listen-client-urls=http://0.0.0.0:{etcd.CLIENT_PORT}",
        f"--advertise-client-urls=http://{name}:{etcd.CLIENT_PORT}",
        f"--listen-peer-urls=http://0.0.0.0:{PEER_PORT}",
        f"--initial-advertise-peer-urls={_peer_url(name)}",
        f"--initial-cluster={cluster}",
        f"--initial-cluster-state={state}",
        "--heartbeat-interval=200",
        "--election-timeout=2000",
        "--auto-compaction-retention=1h",
        "--log-level=error",
    ]
