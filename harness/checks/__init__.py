"""The checks of a run with ``--system``, one in each module. ``check``, ``registry`` and ``merge`` are their frame."""
