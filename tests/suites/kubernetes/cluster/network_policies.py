"""A program that enforces the ingress rules of network policies, as a cluster's network plugin does.

Traffic from the node is not forwarded, so it is always allowed, as the kubelet's probes require.
"""

import queue
import threading
from collections.abc import Iterator
from contextlib import suppress

from .api import Object, list_objects, run, watch

PODS = "/api/v1/pods"
POLICIES = "/apis/networking.k8s.io/v1/networkpolicies"
ANYWHERE = {"ipBlock": {"cidr": "0.0.0.0/0"}}


def matches(selector: Object, labels: dict[str, str]) -> bool:
    if "matchExpressions" in selector:
        raise ValueError(f"only `matchLabels` is supported, but a policy has {selector}")
    return bool(selector.get("matchLabels", {}).items() <= labels.items())


def addresses(peer: Object, namespace: str, pods: list[Object]) -> Iterator[str]:
    """The only label of a namespace is that of its name."""
    if "ipBlock" in peer:
        yield peer["ipBlock"]["cidr"]
        return

    namespaces = peer.get("namespaceSelector", {"matchLabels": {"kubernetes.io/metadata.name": namespace}})
    for pod in pods:
        is_in_namespace = matches(namespaces, {"kubernetes.io/metadata.name": pod["metadata"]["namespace"]})
        is_selected = matches(peer.get("podSelector", {}), pod["metadata"].get("labels", {}))
        if is_in_namespace and is_selected and "podIP" in pod["status"]:
            yield pod["status"]["podIP"]


def allowed(rule: Object, namespace: str, pods: list[Object]) -> Iterator[str]:
    """Yields the iptables matches of one ingress rule."""
    ports = [f"-p {port['protocol']} --dport {port['port']}" for port in rule.get("ports", [])]
    for peer in rule.get("from") or [ANYWHERE]:
        for source in addresses(peer, namespace, pods):
            yield from (f"-s {source} {port}" for port in ports or [""])


def ruleset(policies: list[Object], pods: list[Object]) -> str:
    accepted = ["-m conntrack --ctstate ESTABLISHED,RELATED"]
    isolated = []
    for policy in policies:
        namespace = policy["metadata"]["namespace"]
        for target in addresses(policy["spec"], namespace, pods):
            isolated.append(target)
            for rule in policy["spec"].get("ingress", []):
                accepted += [f"-d {target} {match}" for match in allowed(rule, namespace, pods)]

    # kube-proxy uses the tables `filter` and `nat`.
    lines = ["*mangle", "-F FORWARD"]
    lines += [f"-A FORWARD {match} -j ACCEPT" for match in accepted]
    lines += [f"-A FORWARD -d {target} -j DROP" for target in isolated]
    return "\n".join([*lines, "COMMIT", ""])


def main() -> None:
    # A burst of changes causes one update.
    changes: queue.Queue[bytes | BaseException] = queue.Queue(maxsize=1)

    def report_changes(path: str) -> None:
        try:
            for change in watch(path):
                with suppress(queue.Full):
                    changes.put_nowait(change)
        except OSError as error:
            changes.put(error)

    for path in PODS, POLICIES:
        threading.Thread(target=report_changes, args=[path], daemon=True).start()

    applied = ""
    while isinstance(change := changes.get(), bytes):
        rules = ruleset(list_objects(POLICIES), list_objects(PODS))
        if rules != applied:
            run("iptables-restore", "--wait", "--noflush", stdin=rules)
            applied = rules
    raise change


if __name__ == "__main__":
    main()
