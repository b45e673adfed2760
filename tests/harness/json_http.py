"""Sends requests to Towpath's REST API, search engines and ClickHouse."""

import json
import urllib.error
import urllib.request
from typing import Any

from .meanings import parse_json

# The servers are local, so a proxy in the environment must not apply.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class HttpError(Exception):
    def __init__(self, message: str, status: int | None) -> None:
        super().__init__(message)
        self.status = status


def request(method: str, url: str, body: object = None, token: str = "") -> Any:  # noqa: ANN401
    """Returns the response's JSON, with numbers as Decimal, or None if it is empty."""
    data = None if body is None else json.dumps(body).encode()
    login = {"Authorization": f"Bearer {token}"} if token else {}
    return parse_json(send(method, url, data, {"Content-Type": "application/json", **login}) or "null")


def send(method: str, url: str, data: bytes | None, headers: dict[str, str]) -> bytes:
    message = urllib.request.Request(url, data, headers, method=method)
    try:
        with OPENER.open(message, timeout=60) as response:
            return bytes(response.read())
    except urllib.error.HTTPError as error:
        raise HttpError(f"{method} {url}: {error.code} {error.read().decode()}", error.code) from error
    except OSError as error:
        raise HttpError(f"{method} {url}: {error}", None) from error
