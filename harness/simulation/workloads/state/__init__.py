"""Workloads for the replicated state: the chat's rules, its database and maintenance, and comparisons of replicas."""
