"""Deterministic simulations of clusters, disks and networks, for the tests of all packages."""
