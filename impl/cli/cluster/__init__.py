"""The commands that manage a cluster. Start at ``members``, or at ``dev_cluster`` for ``telegraft cluster up``."""
