"""Upgrades Synapse from 1.98 to 1.135. Most of its tables have no primary key, and some are unlogged."""

import json
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.harness.checks import eventually, eventually_equal, expect
from tests.harness.json_http import request
from tests.harness.ports import free_addresses
from tests.harness.servers import SERVICES

from .copies import Copy, say

UNLIMITED = {"per_second": 1000, "burst_count": 1000}


def configuration(copy: Copy, address: str) -> dict[str, object]:
    """The server contacts no other."""
    host, port = address.split(":")
    return {
        "server_name": "localhost",
        "listeners": [
            {
                "bind_addresses": [host],
                "port": int(port),
                "type": "http",
                "resources": [{"names": ["client"]}],
            }
        ],
        "database": {"name": "psycopg2", "args": {"dsn": copy.source_url}},
        "media_store_path": str(copy.folder / "media"),
        "signing_key": f"ed25519 test {'A' * 43}",
        "macaroon_secret_key": "test",
        "report_stats": False,
        "trusted_key_servers": [],
        "federation_domain_whitelist": [],
        "enable_registration": True,
        "enable_registration_without_verification": True,
        "bcrypt_rounds": 4,
        "background_updates": {"sleep_enabled": False},
        "rc_message": UNLIMITED,
        "rc_registration": UNLIMITED,
    }


@contextmanager
def homeserver(copy: Copy, release: str) -> Iterator[str]:
    """Yields the URL of the client API, once the server has migrated its database."""
    (address,) = free_addresses(1)
    path, url = copy.folder / "synapse.json", f"http://{address}/_matrix/client"
    path.write_text(json.dumps(configuration(copy, address)))
    with (copy.folder / f"synapse-{release}.log").open("wb") as log:
        process = subprocess.Popen([SERVICES, "synapse-tool", release, "-c", path], stdout=log, stderr=log)
    try:
        eventually(
            "Synapse to start", lambda: process.poll() is not None or request("GET", f"{url}/versions")
        )
        expect(f"Synapse's exit code (see {log.name})", process.poll(), None)
        updates = "SELECT update_name FROM background_updates"
        eventually_equal("Synapse's background updates", lambda: copy.source.query(updates), [])
        yield f"{url}/v3"
    finally:
        process.terminate()
        process.wait()


class User:
    def __init__(self, api: str) -> None:
        account = {
            "username": f"u{secrets.token_hex(4)}",
            "password": "secret",
            "auth": {"type": "m.login.dummy"},
        }
        self._api, self._token = api, request("POST", f"{api}/register", account)["access_token"]

    def call(self, method: str, path: str, **body: str) -> Any:  # noqa: ANN401
        return request(method, f"{self._api}/{path}?access_token={self._token}", body)


def chat(api: str) -> None:
    host, guest = User(api), User(api)
    room = "rooms/" + host.call("POST", "createRoom", preset="public_chat", name="Canal café")["room_id"]
    guest.call("POST", f"{room}/join")
    for number in range(10):
        message = host.call(
            "PUT", f"{room}/send/m.room.message/{number}", msgtype="m.text", body=f"lock {number} 🙂"
        )
        guest.call("POST", f"{room}/receipt/m.read/{message['event_id']}")
    host.call("PUT", f"{room}/redact/{message['event_id']}/last")
    guest.call("POST", f"{room}/leave")
    guest.call("POST", "logout")


def run(copy: Copy) -> None:
    with homeserver(copy, "old") as api:
        chat(api)
        copy.start()
        chat(api)
    copy.check_equal()
    with homeserver(copy, "new") as api:
        say("upgraded")
        chat(api)
    copy.check_equal()
