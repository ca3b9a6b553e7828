"""Gives a node what a machine of its own has: a network, a host name and a file system, in Linux namespaces."""
