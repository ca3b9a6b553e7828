"""A run with ``--system``: the cluster of an adapter, the generic clients, and their checks. Start at ``nodes``."""
