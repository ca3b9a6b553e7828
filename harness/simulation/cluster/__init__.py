"""Runs one plan: a cluster of production nodes, its clients and its faults, in virtual time."""
