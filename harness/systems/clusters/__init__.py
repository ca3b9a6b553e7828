"""Builds the cluster of a ``System``, with proxies on its links. Start at ``system_cluster``."""
