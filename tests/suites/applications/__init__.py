"""Copies real applications' databases while they are upgraded and used."""
