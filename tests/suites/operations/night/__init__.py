"""A night without an operator: `towpath replicate` through outages, with a supervisor and Prometheus."""

from .schedule import run

__all__ = ["run"]
