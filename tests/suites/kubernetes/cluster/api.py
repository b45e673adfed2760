"""Clients of the cluster's API server. Polling uses HTTP, because each start of kubectl costs CPU time."""

import json
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

from tests.harness.checks import CheckError

from .sandbox import ADDRESS

HOME = Path("/var/lib/cluster")
AUTHORITY = HOME / "ca.pem"
TOKEN = HOME / "token"
KUBECONFIG = HOME / "kubeconfig"
SERVER = f"https://{ADDRESS}:6443"
COMMAND_TIMEOUT = 400

type Object = dict[str, Any]


def open_path(path: str) -> HTTPResponse:
    request = urllib.request.Request(SERVER + path, headers={"Authorization": f"Bearer {TOKEN.read_text()}"})
    response: HTTPResponse = urllib.request.urlopen(
        request, context=ssl.create_default_context(cafile=AUTHORITY)
    )
    return response


def list_objects(path: str) -> list[Object]:
    with open_path(path) as response:
        return list(json.load(response)["items"])


def watch(path: str) -> Iterator[bytes]:
    """Yields a line for each change of these objects, without end."""
    while True:
        with open_path(f"{path}?watch=true&resourceVersion=0") as response:
            yield from response


def run(*command: Path | str, stdin: str = "") -> str:
    """Like `run_program`, but with an input, and with time for a command that waits for pods."""
    words = [str(word) for word in command]
    try:
        result = subprocess.run(
            words, input=stdin, capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise CheckError(f"`{' '.join(words)}` did not end within {COMMAND_TIMEOUT} s") from error

    if result.returncode:
        raise CheckError(
            f"`{' '.join(words)}` exited with {result.returncode}: {result.stdout}{result.stderr}"
        )
    return result.stdout


def apply(*objects: Object, namespace: str = "default") -> None:
    listing = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    run("kubectl", "apply", f"--namespace={namespace}", "--filename=-", stdin=listing)
