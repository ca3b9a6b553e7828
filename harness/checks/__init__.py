"""The checks of a run, one in each module of the subfolders. Start at ``check``, their base class.

Every run has those in ``nodes``. The others are for a run with ``--system``, and ``harness/run/adapter/check_list.py``
lists them. ``history_calls`` and ``request_copier`` are shared tools.
"""
