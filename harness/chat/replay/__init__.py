"""Checks HTTP requests against ``telegraft.spec.chat`` by replaying the committed log.

Simulations and real runs share ``specified_log`` (the replay), ``api_model`` (what each request means) and ``ledger``
(which request asked for which entry). A simulation sees when each entry commits. A real run does not: it stores the
requests (``request_file``) and the log (``log_file``), and ``order_check`` validates that order afterward.
"""
