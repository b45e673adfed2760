"""Prometheus with the shipped alerting rules."""

import json
import re
from pathlib import Path

from tests.harness.json_http import request, send
from tests.harness.servers import SERVICES, Servers

RULES = SERVICES.parent.parent / "deploy/grafana/alerts.yml"
DELAY = re.compile(r"^( +for:) (\d+)m$", re.MULTILINE)


class Alerts:
    def __init__(self, servers: Servers, target: str, delay_share: float) -> None:
        """Scrapes `target`. The rules' `for` delays are multiplied by `delay_share`."""
        self._url = servers.addresses["PROMETHEUS_URL"]
        folder = Path(servers.addresses["PROMETHEUS_FOLDER"])

        def shorten(delay: re.Match[str]) -> str:
            return f"{delay[1]} {round(int(delay[2]) * 60 * delay_share)}s"

        (folder / "rules/night.yml").write_text(DELAY.sub(shorten, RULES.read_text()))
        (folder / "targets/night.json").write_text(json.dumps([{"targets": [target]}]))
        send("POST", f"{self._url}/-/reload", b"", {})

    def names(self, *states: str) -> set[str]:
        alerts = request("GET", f"{self._url}/api/v1/alerts")["data"]["alerts"]
        return {alert["labels"]["alertname"] for alert in alerts if alert["state"] in states}

    def is_scraping(self) -> bool:
        targets = request("GET", f"{self._url}/api/v1/targets")["data"]["activeTargets"]
        return any(target["health"] == "up" for target in targets)
