"""Checks the health check in each role of the image, the users that it can run as, and an idle worker."""

import os
from dataclasses import replace
from pathlib import Path
from signal import SIGCONT, SIGSTOP, SIGTERM

from tests.harness.checks import CheckError, eventually, expect
from tests.harness.json_http import send
from tests.harness.ports import free_addresses
from tests.harness.waiting import wait_until

from .engines import Container, Engine, Spec

# Like a user of OpenShift, it has no entry in /etc/passwd.
ARBITRARY_USER = "1000670000:0"
TOPICS = {"CONFIG_STORAGE_TOPIC": "my_connect_configs", "OFFSET_STORAGE_TOPIC": "my_connect_offsets"}
# Less than the mapped files of an unoptimized worker, but several times the memory that it allocates.
MEMORY_BUDGET = 100_000_000
# The worker compares its memory with the budget five times a second.
PRESSURE_WATCH_SECONDS = 3
SECURE_NODE = """
    towpath certs --hosts 127.0.0.1
    echo 'users: {admin: {certificate: true, roles: [admin]}}' >access.yaml
    towpath-control-plane --node-id 1 --rest-address 127.0.0.1:9443 --access-file access.yaml \
        --initial-members 1=127.0.0.1:7084/7083,2=127.0.0.1:7184/7183,3=127.0.0.1:7284/7283 \
        --require-tls --tls-cert certs/node-1.pem --tls-ca certs/ca.pem & wait"""


def await_health(container: Container, code: int, text: str = "") -> None:
    def matches() -> bool:
        actual, output = container.health()
        if actual != code or text not in output:
            raise CheckError(f"it exited with {actual}: {output}")
        return True

    eventually(f"the health check of {container.log.stem} to exit with {code} and print `{text}`", matches)


def node_variables(rest: str, grpc: str, peer: str) -> dict[str, str]:
    return {"TOWPATH_REST_ADDRESS": rest, "TOWPATH_GRPC_ADDRESS": grpc, "TOWPATH_PEER_ADDRESS": peer}


def check_isolated_roles(engine: Engine, image: str) -> None:
    """These containers have no network, so they can use the default ports."""
    for name, spec, code, text in [
        ("default-node", Spec(image, user=ARBITRARY_USER), 0, "listening"),
        ("tls-node-without-quorum", Spec(image, ("sh", "-ec", SECURE_NODE)), 0, "listening"),
        ("dev", Spec(image, ("towpath", "dev")), 0, "listening"),
        ("toolbox", Spec(image, ("sleep", "infinity")), 0, ""),
        ("slow-wrapper", Spec(image, ("sh", "-c", "sleep infinity; towpath-start")), 1, "not started"),
        ("finished-wrapper", Spec(image, ("sh", "-c", "towpath-start --help; exec sleep infinity")), 0, ""),
        ("server-without-kafka", Spec(image, env=TOPICS), 1, "not opened"),
        ("worker-without-node", Spec(image, ("towpath-worker",), env=TOPICS), 1, "disconnected"),
    ]:
        with engine.run(name, spec) as container:
            await_health(container, code, text)
        print(f"ok: {name} is {'unhealthy' if code else 'healthy'}", flush=True)


def check_no_memory_pressure(admin: str) -> None:
    def gauge(name: str) -> float:
        lines = send("GET", f"http://{admin}/metrics", None, {}).decode().splitlines()
        (sample,) = (line for line in lines if line.startswith(f"towpath_worker_{name}"))
        return float(sample.split()[-1])

    expect("the memory budget", gauge("memory_budget_bytes"), MEMORY_BUDGET)
    has_pressure = wait_until(lambda: gauge("memory_pressure"), PRESSURE_WATCH_SECONDS)
    expect("whether the idle worker reports memory pressure", has_pressure, False)
    print(f"ok: an idle worker has no memory pressure with a budget of {MEMORY_BUDGET} bytes", flush=True)


def check_node_and_worker(engine: Engine, image: str, kafka: str, folder: Path) -> None:
    rest, grpc, peer, admin = free_addresses(4)
    volume, file = folder / "volume-of-999", folder / "worker.properties"
    volume.mkdir(mode=0o755)
    os.chown(volume, 999, 999)
    file.write_text(
        f"bootstrap.servers={kafka}\ngroup.id=roles\ncontrol.plane.endpoints={grpc}\n"
        f"key.converter=StringConverter\nvalue.converter=StringConverter\nworker.admin.listener = {admin}\n"
        f"worker.memory.budget.bytes={MEMORY_BUDGET}\n"
    )
    spec, target = Spec(image, network="host"), "/etc/towpath/worker.properties"
    with (
        engine.run("node", replace(spec, env=node_variables(rest, grpc, peer), volume=str(volume))) as node,
        engine.run(
            "worker", replace(spec, command=("towpath-worker", target), mounts={target: file})
        ) as worker,
    ):
        await_health(worker, 0, '"healthy"')
        check_no_memory_pressure(admin)

        expect("the node's exit code", node.stop(SIGTERM), 0)
        await_health(worker, 0, "disconnected")
        worker.send_to_command(SIGSTOP)
        await_health(worker, 1, "timed out")
        worker.send_to_command(SIGCONT)
        expect("the worker's exit code", worker.stop(SIGTERM), 0)
    print(
        "ok: a volume of 999:999 works, and a worker stays healthy without its node unless it hangs",
        flush=True,
    )
