"""Samples what each process uses, and checks that it stays level."""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from .group import NODES, PROCESSES, Group

# Values by process and measure.
Sample = dict[str, dict[str, float]]


@dataclass(frozen=True)
class Tolerance:
    share: float
    amount: float

    def limit(self, baseline: float) -> float:
        return baseline * (1 + self.share) + self.amount


TOLERANCES = {
    "memory, MB": Tolerance(0.1, 2),
    "descriptors": Tolerance(0, 8),
    "threads": Tolerance(0, 6),
    "series": Tolerance(0.05, 0),
    # The data directory grows until each snapshot, and its store frees space in whole segments.
    "data, MB": Tolerance(0.5, 2),
}


def directory_bytes(folder: Path) -> int:
    total = 0
    for path in folder.rglob("*"):
        # The node may delete a file after it was listed.
        with suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def take_sample(group: Group) -> Sample:
    sample = {}
    for name in PROCESSES:
        metrics = group.metrics(name)
        sample[name] = {
            "memory, MB": group.anonymous_memory_bytes(name) / 1e6,
            "descriptors": metrics["process_open_fds"],
            "threads": metrics["process_threads"],
            "series": len(metrics),
            "cpu, s": metrics["process_cpu_seconds_total"],
        }
        if name in NODES:
            sample[name] |= {
                "data, MB": directory_bytes(group.folder / name) / 1e6,
                "term": metrics["towpath_term"],
                "last index": metrics["towpath_log_last_index"],
                "entries": metrics["towpath_log_entries"],
            }
    return sample


def compare_quarters(samples: list[Sample]) -> list[str]:
    """Prints each quarter's medians, and returns what grew from the second, after warm-up, to the last."""
    count = len(samples)
    quarters = [samples[count * index // 4 : count * (index + 1) // 4] for index in range(4)]
    headings = ("warm-up", "baseline", "third", "last", "limit")
    print(f"\n{'process':<10}{'measure':<13}" + "".join(f"{each:>10}" for each in headings))
    grown = []
    for name in PROCESSES:
        for measure, tolerance in TOLERANCES.items():
            if measure in samples[0][name]:
                medians = [median(sample[name][measure] for sample in quarter) for quarter in quarters]
                limit = tolerance.limit(medians[1])
                print(f"{name:<10}{measure:<13}" + "".join(f"{each:>10.1f}" for each in (*medians, limit)))
                if medians[3] > limit:
                    grown.append(f"{name}: {measure} grew from {medians[1]:.1f} to {medians[3]:.1f}")
    return grown
