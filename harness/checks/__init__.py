"""The checks of a run with ``--system``, one in each module of the subfolders. Start at ``check``, their base class.

``history_calls`` and ``request_copier`` are shared tools. ``telegraft.harness.system_runs.check_list`` lists the
checks, and ``telegraft.harness.verdict.merge`` combines their findings.
"""
