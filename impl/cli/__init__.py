"""The ``telegraft`` command. Start at ``app`` and ``operator_commands``, which declare the subcommands.

Most subcommands are implemented in ``node``, ``cluster``, ``backups``, ``doctor`` and ``messaging``. They are imported
only when they run, so that every command starts quickly.
"""
