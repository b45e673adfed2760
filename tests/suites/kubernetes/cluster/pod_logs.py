"""A program that keeps the containers' logs, which the kubelet deletes with their pods."""

import time
from contextlib import suppress
from pathlib import Path

LIVE = Path("/var/log/pods")
KEPT = Path("/var/log/kept")


def main() -> None:
    KEPT.mkdir()
    while True:
        for log in LIVE.glob("*/*/*.log"):
            with suppress(FileExistsError, FileNotFoundError):
                (KEPT / "_".join(log.relative_to(LIVE).parts)).hardlink_to(log)
        time.sleep(0.5)


if __name__ == "__main__":
    main()
