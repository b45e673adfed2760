"""What an observer has done and found."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass
class Record:
    failures: list[str] = field(default_factory=list)
    # The rounds in which each combination was seen to occur.
    overlaps: Counter[str] = field(default_factory=Counter)
    statements: int = 0
    longest_wait: float = 0
    longest_shutdown: float = 0


def summarize(records: Sequence[Record]) -> list[str]:
    overlaps = sum((each.overlaps for each in records), Counter[str]())
    return [
        f"{'overlap':80}{'rounds':>7}",
        *(f"{kind:80}{count:7}" for kind, count in sorted(overlaps.items())),
        (
            f"observer: {sum(each.statements for each in records)} statements;"
            f" the longest wait for Towpath was {max(each.longest_wait for each in records):.1f} s,"
            f" and the longest shutdown {max(each.longest_shutdown for each in records):.1f} s"
        ),
    ]
