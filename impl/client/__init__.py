"""The Python client. Start with ``telegraft.impl.client.client.Client``, which ``sync`` wraps for blocking programs.

Every call goes through ``retry_loop``. It schedules its requests with ``attempts``, and makes them with ``http``.
``files`` has the uploads and downloads.
"""
