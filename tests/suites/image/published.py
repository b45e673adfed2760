"""Runs `towpath dev` and `towpath replicate` on Docker's bridge network, and uses their published ports."""

import secrets
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from signal import SIGTERM
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

from tests.harness.checks import eventually, eventually_equal, expect, run_program
from tests.harness.comparison import connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.json_http import request, send
from tests.harness.ports import free_addresses
from tests.harness.servers import Servers

from .engines import VOLUME, Docker, Spec
from .roles import await_health

PIPELINE = "shop"
OTHER_USER = "1000:0"


def expect_reachable(rest: str, grpc: str, kcctl: Path, token: str = "") -> None:
    eventually(f"REST at {rest}", lambda: request("GET", f"http://{rest}/", token=token))
    expect("whether the web UI is served", b"<html" in send("GET", f"http://{rest}/ui", None, {}), True)
    with TemporaryDirectory() as folder:
        contexts = f"--config={folder}/contexts"
        login = [f"--token={token}"] if token else []
        run_program(kcctl, contexts, "config", "set-context", "image", f"--cluster=grpc://{grpc}", *login)
        run_program(kcctl, contexts, "--context=image", "get", "connectors")


def check_dev(engine: Docker, image: str, kcctl: Path) -> None:
    rest, grpc = free_addresses(2)
    spec = Spec(image, ("towpath", "dev"), network="bridge", published={rest: 8083, grpc: 7083})
    with engine.run("published-dev", spec) as container:
        expect_reachable(rest, grpc, kcctl)
        expect("the exit code after SIGTERM", container.stop(SIGTERM), 0)
    print("ok: `towpath dev` answers at its published ports", flush=True)


@contextmanager
def relay_from_bridge(port: int) -> Iterator[str]:
    """Yields the host at which containers reach this port of 127.0.0.1."""
    gateway_format = "--format={{(index .IPAM.Config 0).Gateway}}"
    gateway = run_program("docker", "network", "inspect", gateway_format, "bridge").strip()

    listener = f"TCP-LISTEN:{port},bind={gateway},fork,reuseaddr"
    with subprocess.Popen(["socat", listener, f"TCP:127.0.0.1:{port}"]) as relay:
        try:
            listing = ["ss", "--no-header", "--listening", "--tcp", "src", f"{gateway}:{port}"]
            eventually("the relay to listen", lambda: run_program(*listing))
            yield gateway
        finally:
            relay.terminate()


def copied_ids(url: str) -> list[int]:
    with closing(connect_sql(url)) as client:
        if not client.query("SELECT 1 FROM pg_tables WHERE schemaname = 'public' AND tablename = 'orders'"):
            return []
        return [int(row[0]) for row in client.query("SELECT id FROM orders ORDER BY id")]


def check_replicate(engine: Docker, image: str, servers: Servers, kcctl: Path) -> None:
    rest, grpc = free_addresses(2)
    with (
        servers.database(POSTGRES, "shop") as source,
        servers.database(POSTGRES, "reports") as target,
        relay_from_bridge(urlsplit(source).port or 0) as gateway,
    ):
        servers.execute(POSTGRES, "shop", "CREATE TABLE orders (id int PRIMARY KEY)")
        urls = [url.replace("127.0.0.1", gateway) for url in (source, target)]
        ports = ["--rest-port=8083", "--grpc-port=7083"]
        spec = Spec(
            image,
            ("towpath", "replicate", PIPELINE, "--from", urls[0], "--to", urls[1], *ports),
            user=OTHER_USER,
            volume=f"towpath-test-{secrets.token_hex(4)}",
            network="bridge",
            published={rest: 8083, grpc: 7083},
        )

        servers.execute(POSTGRES, "shop", "INSERT INTO orders VALUES (1)")
        with engine.run("replicate", spec) as container:
            await_health(container, 0, "listening")
            eventually_equal("the copied rows", lambda: copied_ids(target), [1])
            token_file = container.exec("find", VOLUME, "-name", "api-token").strip()
            expect_reachable(rest, grpc, kcctl, container.exec("head", "-1", token_file).strip())

            owners = container.exec("find", VOLUME, "-path", f"*/{PIPELINE}/durable", "-printf", "%U:%G")
            expect("the owner of the pipeline's files in the volume", owners, OTHER_USER)
            expect("the exit code after SIGTERM", container.stop(SIGTERM), 0)

        # A second initial copy would restore row 1.
        servers.execute(POSTGRES, "reports", "DELETE FROM orders")
        servers.execute(POSTGRES, "shop", "INSERT INTO orders VALUES (2)")
        with engine.run("replicate-recreated", spec):
            eventually_equal("the rows copied by a new container", lambda: copied_ids(target), [2])
    print(
        f"ok: `towpath replicate` as {OTHER_USER} answers at its ports, and resumes from its volume",
        flush=True,
    )
