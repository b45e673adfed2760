"""Runs CEL's conformance cases through `kcctl test`."""
