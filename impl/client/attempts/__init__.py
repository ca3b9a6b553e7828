"""The parts of ``telegraft.impl.client.retry_loop`` that decide where and when a call is attempted, and how that ended.

Start at ``outcomes``.
"""
