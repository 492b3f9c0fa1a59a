"""The configuration of Patroni, and a client of its REST API on this member.

See https://patroni.readthedocs.io/en/latest/yaml_configuration.html.
"""

import json
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

from . import etcd
from .settings import DATA, RUN, Settings

CONFIG = RUN / "patroni.yml"
PORT = 8008
TIMEOUT_SECONDS = 5
SUPERUSER = "postgres"
REPLICATION_USER = "replicator"

# Patroni stores these at the first start. `patronictl edit-config` changes them afterwards.
CLUSTER_SETTINGS = {
    # The least that Patroni allows. A failover starts when the primary's lease has expired.
    "ttl": 20,
    "loop_wait": 3,
    "retry_timeout": 8,
    # A commit waits for either replica, and waits forever if there is none.
    "synchronous_mode": "quorum",
    "synchronous_mode_strict": True,
    # A crashed primary may need minutes for its recovery, whereas a replica has all commits.
    "primary_start_timeout": 15,
    "postgresql": {
        "use_pg_rewind": True,
        "remove_data_directory_on_rewind_failure": True,
        "parameters": {
            "archive_mode": "on",
            "archive_command": "pgbackrest archive-push %p || postgres-ha excuse-failure $? %f",
            "archive_timeout": "60s",
            # An absent member must not fill the primary's disk. It gets a new copy instead.
            "max_slot_wal_keep_size": "4GB",
            "wal_keep_size": "256MB",
        },
    },
}


def write_config(settings: Settings, password: str) -> None:
    bootstrap: dict[str, Any] = {
        "dcs": CLUSTER_SETTINGS,
        "initdb": [
            "data-checksums",
            {"encoding": "UTF8"},
            {"locale-provider": "icu"},
            {"icu-locale": "und"},
        ],
        "post_bootstrap": "postgres-ha finish-bootstrap",
    }
    if settings.restore_from:
        bootstrap["method"] = "restore"
        bootstrap["restore"] = {
            "command": "postgres-ha restore",
            "no_params": True,
            "keep_existing_recovery_conf": True,
        }

    config = {
        "scope": "postgres",
        "name": settings.member,
        "restapi": {"listen": f"0.0.0.0:{PORT}", "connect_address": f"{settings.member}:{PORT}"},
        "etcd3": {"hosts": f"{etcd.LOCAL}:{etcd.CLIENT_PORT}", "use_proxies": True},
        "watchdog": {"mode": "off"},
        "bootstrap": bootstrap,
        "postgresql": {
            "listen": "*:5432",
            "connect_address": f"{settings.member}:5432",
            "data_dir": str(DATA),
            "pgpass": str(RUN / "pgpass"),
            "use_unix_socket": True,
            "use_unix_socket_repl": True,
            "parameters": {"unix_socket_directories": str(RUN)},
            "authentication": {
                "superuser": {"username": SUPERUSER, "password": password},
                "replication": {"username": REPLICATION_USER, "password": password},
            },
            "pg_hba": [
                "local all all trust",
                "local replication all trust",
                "host all all all scram-sha-256",
                "host replication all all scram-sha-256",
            ],
            "basebackup": {"checkpoint": "fast"},
            "before_stop": "postgres-ha announce-stop",
        },
    }
    # JSON is a subset of YAML.
    CONFIG.write_text(json.dumps(config, indent=2))


def password() -> str:
    """Returns the password of the superuser."""
    config = json.loads(CONFIG.read_text())
    return str(config["postgresql"]["authentication"]["superuser"]["password"])


def request(path: str, body: dict[str, Any] | None = None) -> bytes:
    data = None if body is None else json.dumps(body).encode()
    opener = build_opener(ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{PORT}{path}", data, TIMEOUT_SECONDS) as response:
        return bytes(response.read())


def status_if(condition: str) -> dict[str, Any] | None:
    """Returns this member's status if it meets a condition such as `/primary`."""
    try:
        status: dict[str, Any] = json.loads(request(condition))
    except HTTPError as error:
        error.close()
        return None
    return status


def primary_status() -> dict[str, Any] | None:
    """Returns this member's status if it has the leader's lock, and its promotion is complete."""
    status = status_if("/primary")
    # The timeline is missing while Patroni cannot query the server.
    return status if status and status["role"] == "primary" and "timeline" in status else None


def find_primary() -> str | None:
    members = json.loads(request("/cluster"))["members"]
    names = [m["name"] for m in members if m["role"] == "leader" and m["state"] == "running"]
    return str(names[0]) if names else None
