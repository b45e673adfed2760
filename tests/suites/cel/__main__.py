"""usage: python3 -m tests.suites.cel FOLDER KCCTL

FOLDER is tests/simple/testdata in a checkout of github.com/google/cel-spec. Fails if a case differs
for a reason that docs/reference/expressions.md does not list.
"""

import json
import math
import re
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

from .textproto import Message, messages, parse, text

FILES = (
    "basic comparisons conversions fields fp_math integer_math lists logic macros parse plumbing "
    "string string_ext timestamps"
)
# Cases that need Protobuf messages, or functions that Towpath does not offer.
NOT_OFFERED = re.compile(r"TestAllTypes|google\.protobuf\.\w+\s*\{|strings\.quote|\.format\(")
# Each listed difference, and the message by which it is recognized.
DIFFERENCES = {
    "`==` and `in` reject different types": r"`(==|in)` cannot be applied",
    "validation rejects unknown names": "is not one of the variables",
}


def literal(value: Message) -> tuple[str, str]:
    """Returns the name of a value's type, and an expression for it."""
    kind, [content] = next(iter(value.items()))
    if isinstance(content, dict):
        if kind == "list_value":
            return "list", "[" + ", ".join(literal(each)[1] for each in messages(content, "values")) + "]"
        if kind == "map_value":
            entries = messages(content, "entries")
            pairs = (
                ": ".join(literal(messages(each, part)[0])[1] for part in ("key", "value"))
                for each in entries
            )
            return "map", "{" + ", ".join(pairs) + "}"
        [duration] = next(iter(content.values()))
        if not isinstance(duration, dict):
            raise TypeError(kind)
        seconds, nanos = (
            int(text(duration, part)) if part in duration else 0 for part in ("seconds", "nanos")
        )
        return "google.protobuf.Duration", f"duration('{seconds * 10**9 + nanos}ns')"

    if kind == "bytes_value" and isinstance(content, bytes):
        return "bytes", "b'" + "".join(f"\\x{byte:02x}" for byte in content) + "'"
    scalar = text(value, kind)
    match kind:
        case "string_value":
            return "string", "'" + "".join(f"\\U{ord(each):08x}" for each in scalar) + "'"
        case "double_value":
            number = float(scalar)
            return "double", repr(number) if math.isfinite(number) else f"double('{number}')"
        case "uint64_value":
            return "uint", scalar + "u"
        case "null_value":
            return "null_type", "null"
    return {"int64_value": "int", "bool_value": "bool", "type_value": "type"}[kind], scalar


def condition(case: Message) -> str:
    """Returns an expression that is true for the right result, and fails if the case expects an error."""
    expression = text(case, "expr")
    if "eval_error" in case:
        return f"type({expression}\n) != type"
    kind, expected = literal(messages(case, "value")[0]) if "value" in case else ("bool", "true")
    if kind == "bool":
        return expression if expected == "true" else f"!({expression}\n)"
    if "'nan'" in expected:
        return f"({expression}\n) != ({expression}\n)"
    return f"type({expression}\n) == {kind} && ({expression}\n) == {expected}"


def run(kcctl: str, case: Message, file: Path) -> str | None:
    """Returns kcctl's output if the case fails."""
    converter = "org.apache.kafka.connect.storage.StringConverter"
    config = {"key.converter": converter, "value.converter": converter, "transforms": "t"}
    config |= {"transforms.t.type": "Compute", "transforms.t.keep.if": condition(case)}
    record = {"topic": "t", "value": "v"}
    file.write_text(json.dumps({"type": "sink", "config": config, "cases": [{"in": record, "out": record}]}))

    done = subprocess.run([kcctl, "test", str(file)], capture_output=True, text=True, check=False)
    output = done.stderr + done.stdout
    has_passed = "keep.if" in output if "eval_error" in case else done.returncode == 0
    return None if has_passed else output.strip()


def outcome(kcctl: str, name: str, case: Message, file: Path) -> str:
    needs_declarations = "bindings" in case or "container" in case or "disable_macros" in case
    if needs_declarations or NOT_OFFERED.search(text(case, "expr")):
        return "not run: it needs variables, messages or other functions"
    output = run(kcctl, case, file)
    if output is None:
        return "passed"

    found = (difference for difference, message in DIFFERENCES.items() if re.search(message, output))
    difference = next(found, None)
    if difference is None:
        print(f"{name}: {text(case, 'expr')}\n    {output}")
        return "failed"
    return f"differs: {difference}"


def main(folder: str, kcctl: str) -> int:
    counts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as scratch:
        for file in FILES.split():
            for section in messages(parse(Path(folder, f"{file}.textproto").read_text()), "section"):
                for case in messages(section, "test"):
                    name = f"{file}/{text(section, 'name')}/{text(case, 'name')}"
                    counts[outcome(kcctl, name, case, Path(scratch, "case.test.json"))] += 1

    for label, count in counts.most_common():
        print(f"{count:5} {label}")
    return int("failed" in counts)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) == 3 else __doc__)
