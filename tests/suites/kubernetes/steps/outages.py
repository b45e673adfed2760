"""Outages of what all pods depend on: DNS and Kafka."""

import json

from tests.harness.checks import eventually, expect

from ..cluster import faults
from ..cluster.pods import Pod
from ..release import Release
from ..scenario import Scenario
from .nodes import await_takeover

# With the search domains, a lookup takes longer than an election's requests may.
DNS_DELAY_SECONDS = 0.5
# Longer than the readiness probes need to fail.
DNS_OUTAGE_SECONDS = 30


def expect_nodes_serve(release: Release) -> None:
    expect("the nodes that are not ready", [pod.name for pod in release.nodes() if not pod.is_ready], [])
    release.kcctl("get", "connectors")


def replace_leader(scenario: Scenario) -> None:
    release = scenario.release
    leader = release.leader()
    release.kubectl("delete", "pod", leader.name)
    await_takeover(scenario, leader)


def slow_dns(scenario: Scenario) -> None:
    """deletes the leader's pod while each DNS query takes half a second"""
    with faults.slow_dns(DNS_DELAY_SECONDS) as queries:
        replace_leader(scenario)
        scenario.check_planned("delete the leader's pod while DNS is slow")
    expect("whether any query was delayed", bool(queries), True)


def dns_outage(scenario: Scenario) -> None:
    """drops all DNS queries, and then deletes the leader's pod too"""
    with faults.dns_outage():
        scenario.hold(DNS_OUTAGE_SECONDS, lambda: expect_nodes_serve(scenario.release))
        replace_leader(scenario)
    scenario.check_planned("lose DNS, and then delete the leader's pod")


def evict(release: Release, pod: Pod) -> None:
    """Sends the request of `kubectl drain`, which fails if a disruption budget forbids it."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
    path = f"/api/v1/namespaces/{release.namespace}/pods/{pod.name}/eviction"
    release.kubectl("create", f"--raw={path}", "--filename=-", stdin=json.dumps(eviction))
    eventually(f"{pod.name} to end", lambda: all(each.uid != pod.uid for each in release.pods()))


def kafka_outage(scenario: Scenario) -> None:
    """evicts a node and a worker while Kafka is down"""
    release = scenario.release
    with scenario.kafka.stopped("kafka"):
        eventually("the workers to be unready", lambda: not any(pod.is_ready for pod in release.workers()))
        expect_nodes_serve(release)

        evict(release, release.leader())
        evict(release, eventually("the workers' list", release.busiest_worker))
        eventually("three ready nodes", lambda: sum(pod.is_ready for pod in release.nodes()) == 3)
        expect_nodes_serve(release)

    # The evicted worker could not commit its sinks' offsets.
    scenario.check_crash("evict a node and a worker while Kafka is down")
