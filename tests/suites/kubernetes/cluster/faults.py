"""Faults of the pods' network, their name server and their processes."""

import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from .api import run
from .node import containerd_client
from .pods import Pod
from .sandbox import ADDRESS, BRIDGE

DNS_PORT = 53


@contextmanager
def incoming_rule(table: str, rule: str) -> Iterator[None]:
    """Applies an iptables rule to the packets that pods send."""
    command = ["iptables", "--wait", f"--table={table}"]
    run(*command, "--insert", "PREROUTING", *rule.split())
    try:
        yield
    finally:
        run(*command, "--delete", "PREROUTING", *rule.split())


@contextmanager
def cut_off(pod: Pod) -> Iterator[None]:
    """Silently drops the pod's packets, including its answers to the kubelet's probes."""
    with incoming_rule("raw", f"-s {pod.address} -j DROP"), incoming_rule("raw", f"-d {pod.address} -j DROP"):
        yield


def kill(pod: Pod) -> None:
    containerd_client("tasks", "kill", "--signal=SIGKILL", pod.container)


@contextmanager
def dns_outage() -> Iterator[None]:
    with (
        incoming_rule("raw", f"-i {BRIDGE} -p udp --dport {DNS_PORT} -j DROP"),
        incoming_rule("raw", f"-i {BRIDGE} -p tcp --dport {DNS_PORT} -j DROP"),
    ):
        yield


@contextmanager
def slow_dns(seconds: float) -> Iterator[list[bytes]]:
    """Delays each query of a pod, and yields the list of those queries."""
    queries = []

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            query, listener = self.request
            queries.append(query)
            time.sleep(seconds)

            # The relay may have closed in the meantime. The client then asks again.
            with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as upstream:
                upstream.settimeout(5)
                upstream.sendto(query, (ADDRESS, DNS_PORT))
                listener.sendto(upstream.recv(65535), self.client_address)

    with socketserver.ThreadingUDPServer((ADDRESS, 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        target = f"{ADDRESS}:{relay.server_address[1]}"
        try:
            with incoming_rule("nat", f"-i {BRIDGE} -p udp --dport {DNS_PORT} -j DNAT --to {target}"):
                yield queries
        finally:
            relay.shutdown()
