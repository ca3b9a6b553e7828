"""The scenarios of ``telegraft model chat``: functions that take steps through a ``Driver``. Start at ``sequences``.

A new module must be listed in ``telegraft.model_checks.conformance.chat_rules.check.parts_of``.
"""
