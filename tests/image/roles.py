"""Checks the health check in each role of the image, and the users that it can run as."""

import os
from dataclasses import replace
from pathlib import Path
from signal import SIGCONT, SIGSTOP, SIGTERM

from tests.convergence.ports import free_addresses
from tests.operations.checks import CheckError, eventually, expect

from .engines import Container, Engine, Spec

# Like a user of OpenShift, it has no entry in /etc/passwd.
ARBITRARY_USER = "1000670000:0"
TOPICS = {"CONFIG_STORAGE_TOPIC": "my_connect_configs", "OFFSET_STORAGE_TOPIC": "my_connect_offsets"}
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
        ("server-without-kafka", Spec(image, env=TOPICS), 1, "not opened"),
        ("worker-without-node", Spec(image, ("towpath-worker",), env=TOPICS), 1, "disconnected"),
    ]:
        with engine.run(name, spec) as container:
            await_health(container, code, text)
        print(f"ok: {name} is {'unhealthy' if code else 'healthy'}", flush=True)


def check_node_and_worker(engine: Engine, image: str, kafka: str, folder: Path) -> None:
    rest, grpc, peer, admin = free_addresses(4)
    volume, file = folder / "volume-of-999", folder / "worker.properties"
    volume.mkdir(mode=0o755)
    os.chown(volume, 999, 999)
    file.write_text(
        f"bootstrap.servers={kafka}\ngroup.id=roles\ncontrol.plane.endpoints={grpc}\n"
        f"key.converter=StringConverter\nvalue.converter=StringConverter\nworker.admin.listener = {admin}\n"
    )
    spec, target = Spec(image, network="host"), "/etc/towpath/worker.properties"
    with (
        engine.run("node", replace(spec, env=node_variables(rest, grpc, peer), volume=str(volume))) as node,
        engine.run(
            "worker", replace(spec, command=("towpath-worker", target), mounts={target: file})
        ) as worker,
    ):
        await_health(worker, 0, '"healthy"')
        expect("the node's exit code", node.stop(SIGTERM), 0)
        await_health(worker, 0, "disconnected")
        worker.send(SIGSTOP)
        await_health(worker, 1, "timed out")
        worker.send(SIGCONT)
        expect("the worker's exit code", worker.stop(SIGTERM), 0)
    print(
        "ok: a volume of 999:999 works, and a worker stays healthy without its node unless it hangs",
        flush=True,
    )
