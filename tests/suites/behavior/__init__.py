"""Compares what each native connector and converter writes with the recorded output of a release."""
