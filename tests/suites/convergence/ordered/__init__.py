"""The convergence test of ordered copies, which must have the source's schema too."""
