"""Runs the Raft algorithm and one ``StateMachine`` on trio. Start reading at ``node`` and ``state_machine``.

The packages are layers, and each imports only those before it: ``threads``, ``replication``, ``disk``, ``requests``,
``membership``, ``comparison``, ``snapshots``, ``integrity`` and ``backups``. ``node`` assembles their components.
"""
