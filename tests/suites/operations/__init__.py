"""Tests of a whole cluster over time: the soak test and the upgrade test."""
