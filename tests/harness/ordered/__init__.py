"""Reads the status and the targets of an ordered copy, and compares their schemas."""
