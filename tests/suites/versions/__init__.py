"""Runs each connector, and each end of an ordered copy, on the servers of `versions.txt`."""
