"""Ordered copies whose hidden values are markers, which must not leave the source."""
