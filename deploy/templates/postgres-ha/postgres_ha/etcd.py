"""A client of etcd's JSON gateway. Every call has a timeout, and raises OSError if it fails.

See https://etcd.io/docs/v3.5/dev-guide/api_grpc_gateway/. Patroni's keys are below /service.
"""

import json
from base64 import b64decode, b64encode
from typing import Any
from urllib.request import ProxyHandler, build_opener

CLIENT_PORT = 2379
LOCAL = "127.0.0.1"
PREFIX = "/postgres-ha/"
TIMEOUT_SECONDS = 2


def call(method: str, request: dict[str, Any], host: str = LOCAL) -> Any:
    url = f"http://{host}:{CLIENT_PORT}/v3/{method}"
    opener = build_opener(ProxyHandler({}))
    with opener.open(url, json.dumps(request).encode(), TIMEOUT_SECONDS) as response:
        return json.load(response)


def get(key: str) -> str | None:
    entries = call("kv/range", {"key": _encode(PREFIX + key)}).get("kvs")
    return b64decode(entries[0]["value"]).decode() if entries else None


def put(key: str, value: str, lifetime_seconds: int | None = None) -> None:
    request = _entry(key, value)
    if lifetime_seconds:
        request["lease"] = call("lease/grant", {"TTL": lifetime_seconds})["ID"]
    call("kv/put", request)


def put_if_absent(key: str, value: str) -> None:
    is_absent = {"key": _encode(PREFIX + key), "target": "CREATE", "create_revision": 0}
    call("kv/txn", {"compare": [is_absent], "success": [{"request_put": _entry(key, value)}]})


def delete(key: str) -> None:
    call("kv/deleterange", {"key": _encode(PREFIX + key)})


def _entry(key: str, value: str) -> dict[str, Any]:
    return {"key": _encode(PREFIX + key), "value": _encode(value)}


def _encode(text: str) -> str:
    return b64encode(text.encode()).decode()
