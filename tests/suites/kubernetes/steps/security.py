"""Logins, certificates and connectors' secrets."""

import json
import ssl
from pathlib import Path

from tests.harness.checks import eventually, eventually_equal, expect

from ..cluster.api import run
from ..release import NAME, Release
from ..scenario import Scenario
from ..streams import SECRET_HEADER, Stream

# Within the last third of a certificate's year, in which it is renewed.
REMAINING_DAYS = 30


def expect_login_required(release: Release) -> None:
    curl = ["curl", "--silent", "--output", "/dev/null", "--write-out", "%{http_code}"]
    status = run(*curl, "--cacert", release.authority, f"https://{release.host}:8083/connectors")
    expect("the status of a request without a login", status, "401")

    status = run(*curl, f"http://{release.host}:8083/connectors")
    expect(f"whether the status {status} rejects a request in plain text", status.startswith("4"), True)


def update_secret(release: Release, name: str, data: dict[str, str]) -> None:
    release.kubectl(
        "patch", "secret", name, "--patch-file=/dev/stdin", stdin=json.dumps({"stringData": data})
    )


def certificate_of(pem: str) -> str:
    """Omits the key."""
    return run("openssl", "x509", stdin=pem)


def aged(pem: str, authority: Path) -> str:
    """Returns a certificate with the same key and names, but with an earlier end."""
    original = authority.with_name("original.pem")
    original.write_text(pem)
    convert = ["openssl", "x509", "-copy_extensions", "copy"]
    request = run(*convert, "-x509toreq", "-in", original, "-key", original)

    sign = ["-CA", str(authority), "-CAkey", str(authority), "-days", str(REMAINING_DAYS)]
    return run(*convert, "-req", *sign, stdin=request) + run("openssl", "pkey", stdin=pem)


def renew(scenario: Scenario, secret: str) -> str:
    """Ages the Secret's certificate, and returns its successor."""
    release = scenario.release
    keys = release.secret(f"{NAME}-ca")
    authority = scenario.folder / "authority.pem"
    authority.write_text(keys["ca.pem"] + keys["ca.key"])

    old = aged(release.secret(secret)["cert.pem"], authority)
    update_secret(release, secret, {"cert.pem": old})
    eventually(f"a new certificate in {secret}", lambda: release.secret(secret)["cert.pem"] != old)

    new = certificate_of(release.secret(secret)["cert.pem"])
    run("openssl", "x509", "-checkend", str(10 * REMAINING_DAYS * 86400), stdin=new)
    return new


def renewal(scenario: Scenario) -> None:
    """lets the nodes' and workers' certificates come close to their end, so that they are renewed"""
    release = scenario.release
    pods = release.pods()
    for_nodes = renew(scenario, f"{NAME}-node-tls")
    for_workers = renew(scenario, f"{NAME}-worker-tls")

    def served() -> set[str]:
        return {ssl.get_server_certificate((pod.address, 8083)) for pod in release.nodes()}

    def mounted() -> set[str]:
        read = ["--", "cat", "/etc/towpath-security/cert.pem"]
        return {certificate_of(release.kubectl("exec", pod.name, *read)) for pod in release.workers()}

    eventually_equal("the certificates that the nodes serve", served, {for_nodes})
    eventually_equal("the certificates that the workers have", mounted, {for_workers})
    expect("the pods", release.pods(), pods)

    # Nodes and workers now need new connections.
    release.kubectl("delete", "pod", release.leader().name)
    scenario.check_planned("renew the certificates, and delete the leader's pod")


def send_secret(scenario: Scenario, stream: Stream, reference: str) -> None:
    sink = scenario.streams.sink(stream)
    sink["config"]["headers"] = f"{SECRET_HEADER}: {reference}"
    scenario.apply_connector(sink)


def rotate_secret(scenario: Scenario) -> None:
    """changes a Secret that one sink reads from a volume, and another from the Kubernetes API"""
    release = scenario.release
    release.kubectl("create", "secret", "generic", "db", "--from-literal=password=first")
    providers = {"enabled": True, "secrets": ["db"]}
    values = {"secrets": ["db"], "serviceAccount": {"create": True}, "kubernetesProviders": providers}
    scenario.upgrade("give the workers a Secret", {"workers": values})

    streams = scenario.streams.by_topic.values()
    references = ["${dir:/etc/secrets/db:password}", "${secrets:db:password}"]
    for stream, reference in zip(streams, references, strict=True):
        send_secret(scenario, stream, reference)

    def sent() -> set[str | None]:
        return {stream.secret for stream in streams}

    eventually_equal("the secrets that the sinks send", sent, {"first"})
    update_secret(release, "db", {"password": "second"})
    eventually_equal("the secrets that the sinks send", sent, {"second"})
    scenario.check_planned("rotate a Secret")
