"""Pipelines that are configured as tutorials do it, with only the required keys."""
