"""Strimzi's operator runs the workers, as in docs/migrate/strimzi.md. It is a process on the node."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.harness.checks import eventually, eventually_equal
from tests.harness.engines import MYSQL
from tests.harness.json_http import request
from tests.harness.servers import SERVICES
from tests.suites.image.engines import CHECKOUT

from ..cluster.api import Object, apply, run
from ..cluster.sandbox import ADDRESS
from ..images import IMAGE, NEXT_IMAGE
from ..release import NAME, ROLLOUT_DEADLINE, Release
from ..scenario import Scenario
from ..servers import KAFKA, start_for_pods

CONNECT = "shop"
REPLICAS = 2
POD_LABEL = {"strimzi.io/name": f"{CONNECT}-connect"}
API_VERSION = "kafka.strimzi.io/v1"
EXAMPLE = CHECKOUT / "deploy/examples/articles"


def operator_variables(manifests: Path, namespace: str) -> dict[str, str]:
    """Returns those of the release's Deployment, adapted to a process outside a pod."""
    (file,) = manifests.glob("*-Deployment-*.yaml")
    deployment = json.loads(
        run("kubectl", "create", "--dry-run=client", "--output=json", f"--filename={file}")
    )
    (container,) = deployment["spec"]["template"]["spec"]["containers"]

    return {each["name"]: each["value"] for each in container["env"] if "value" in each} | {
        "STRIMZI_NAMESPACE": namespace,
        "STRIMZI_OPERATOR_NAMESPACE": namespace,
        "STRIMZI_OPERATOR_NAME": "operator",
        "STRIMZI_LEADER_ELECTION_ENABLED": "false",
        "STRIMZI_POD_SECURITY_PROVIDER_CLASS": "restricted",
        "STRIMZI_FULL_RECONCILIATION_INTERVAL_MS": "10000",
    }


@contextmanager
def running_operator(home: Path, namespace: str) -> Iterator[None]:
    manifests = home / "install/cluster-operator"
    run("kubectl", "create", *(f"--filename={file}" for file in manifests.glob("*-Crd-*.yaml")))
    run("kubectl", "wait", "crd", "--all", "--for=condition=Established")

    java = ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{home}/lib/*"]
    variables = os.environ | operator_variables(manifests, namespace)
    with Path("/var/log/strimzi.log").open("wb") as log:
        process = subprocess.Popen(
            [*java, "io.strimzi.operator.cluster.Main"], env=variables, stdout=log, stderr=log
        )
    try:
        yield
    finally:
        process.kill()
        process.wait()


def kafka_connect(namespace: str) -> Object:
    endpoints = [f"{NAME}-node-{ordinal}.{NAME}-nodes.{namespace}.svc:7083" for ordinal in range(3)]
    config = {
        "control.plane.endpoints": ",".join(endpoints),
        "control.plane.ssl.keystore.location": "/mnt/towpath/cert.pem",
        "control.plane.ssl.truststore.location": "/mnt/towpath/ca.pem",
        "control.plane.ssl.crl.location": "/mnt/towpath/crl.pem",
        "offset.storage.replication.factor": -1,
    }
    template = {
        "pod": {"volumes": [{"name": "towpath", "secret": {"secretName": f"{NAME}-worker-tls"}}]},
        "connectContainer": {"volumeMounts": [{"name": "towpath", "mountPath": "/mnt/towpath"}]},
    }
    spec = {
        "replicas": REPLICAS,
        "image": IMAGE,
        "bootstrapServers": KAFKA,
        "groupId": CONNECT,
        "configStorageTopic": f"{CONNECT}-configs",
        "offsetStorageTopic": f"{CONNECT}-offsets",
        "statusStorageTopic": f"{CONNECT}-status",
        "metricsConfig": {"type": "strimziMetricsReporter"},
        "config": config,
        "template": template,
        "livenessProbe": {"failureThreshold": 360},
        "readinessProbe": {"initialDelaySeconds": 5},
    }
    metadata = {"name": CONNECT, "annotations": {"strimzi.io/use-connector-resources": "true"}}
    return {"apiVersion": API_VERSION, "kind": "KafkaConnect", "metadata": metadata, "spec": spec}


def kafka_connector(connector: Object) -> Object:
    config = dict(connector["config"])
    spec = {"class": config.pop("connector.class"), "tasksMax": 1, "config": config}
    metadata = {"name": connector["name"], "labels": {"strimzi.io/cluster": CONNECT}}
    return {"apiVersion": API_VERSION, "kind": "KafkaConnector", "metadata": metadata, "spec": spec}


def readme_connectors() -> list[Object]:
    """Only the servers' address differs."""
    texts = [(EXAMPLE / name).read_text() for name in ("source.json", "sink.json")]
    return [json.loads(text.replace("127.0.0.1", ADDRESS)) for text in texts]


def await_ready(release: Release, kind: str) -> None:
    release.kubectl("wait", kind, "--all", "--for=condition=Ready", f"--timeout={ROLLOUT_DEADLINE}s")


def expect_article_copied(number: int, title: str) -> None:
    insert = f"INSERT INTO articles (title, editor_notes) VALUES ('{title}', 'private')"
    run(SERVICES, f"{MYSQL}-tool", "news", "-e", insert)

    def document() -> object:
        return request("GET", f"http://127.0.0.1:9200/articles/_doc/{number}")["_source"]

    eventually_equal("the article in Elasticsearch", document, {"id": number, "title": title})


def change_image(release: Release) -> None:
    patch = json.dumps({"spec": {"image": NEXT_IMAGE}})
    release.kubectl("patch", "kafkaconnect", CONNECT, "--type=merge", f"--patch={patch}")

    def are_replaced() -> bool:
        return sum(pod.is_ready and pod.image == NEXT_IMAGE for pod in release.workers()) == REPLICAS

    eventually("the operator to replace its pods", are_replaced, ROLLOUT_DEADLINE)


def strimzi(scenario: Scenario) -> None:
    """runs the README's two connectors under Strimzi's operator; needs --strimzi"""
    assert scenario.options.strimzi
    release = scenario.release
    release.worker_selector = ",".join(f"{key}={value}" for key, value in POD_LABEL.items())
    values = {
        "workers": {"enabled": False},
        "security": {"logins": False},
        "networkPolicy": {"workers": [{"podSelector": {"matchLabels": POD_LABEL}}]},
    }
    release.helm("install", values)

    start_for_pods(MYSQL, "elasticsearch")
    run(SERVICES, f"{MYSQL}-tool", stdin=(EXAMPLE / "articles.sql").read_text())

    with running_operator(scenario.options.strimzi, release.namespace):
        apply(kafka_connect(release.namespace), namespace=release.namespace)
        await_ready(release, "kafkaconnect")

        connectors = [*readme_connectors(), *scenario.streams.connectors()]
        apply(*map(kafka_connector, connectors), namespace=release.namespace)
        await_ready(release, "kafkaconnector")
        expect_article_copied(3, "Towing by horse")
        scenario.check_planned("run the README's connectors under Strimzi's operator")

        change_image(release)
        expect_article_copied(4, "Towing by tractor")
        await_ready(release, "kafkaconnector")
        scenario.check_planned("let the operator roll out another image")
