"""Runs the servers of tests/services on the node, where pods can reach them."""

import os
import shutil
from pathlib import Path

from tests.harness.checks import eventually
from tests.harness.servers import Servers

from .cluster.api import apply, run
from .cluster.sandbox import ADDRESS, BRIDGE

# Workers need DNS to reach the broker, as in most clusters.
KAFKA_HOST = "kafka.default.svc"
KAFKA = f"{KAFKA_HOST}:9092"
# Process IDs differ in the sandbox, so these servers cannot share a folder with those outside.
FOLDER = Path("/var/lib/services")
PORTS = {"KAFKA": 9092, "KAFKA_CONTROLLER": 9093, "MYSQL": 3306, "ELASTICSEARCH": 9200}


def start_kafka() -> Servers:
    os.environ["TOWPATH_SERVICES_DIR"] = str(FOLDER)
    os.environ["TOWPATH_KAFKA_HOST"] = KAFKA_HOST
    os.environ |= {f"TOWPATH_{name}_PORT": str(port) for name, port in PORTS.items()}

    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "kafka"}}
    endpoints = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "kafka", "labels": {"kubernetes.io/service-name": "kafka"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [ADDRESS]}],
        "ports": [{"port": PORTS["KAFKA"]}],
    }
    apply(service | {"spec": {"clusterIP": "None"}}, endpoints)
    eventually(f"{KAFKA_HOST} to resolve", lambda: run("getent", "hosts", KAFKA_HOST))

    return Servers(["kafka"])


def start_for_pods(*names: str) -> Servers:
    """These servers listen on 127.0.0.1, so the node forwards their ports."""
    for name in names:
        match = f"-i {BRIDGE} -d {ADDRESS} -p tcp --dport {PORTS[name.upper()]}"
        run("iptables", *f"--wait --table=nat --insert PREROUTING {match} -j DNAT --to 127.0.0.1".split())
    return Servers(names)


def keep_logs() -> None:
    for log in FOLDER.glob("*/log"):
        shutil.copy(log, f"/var/log/{log.parent.name}.log")
