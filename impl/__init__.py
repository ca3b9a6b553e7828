"""A chat service on its own Raft. Start at ``raft`` for the algorithm, or at ``node`` for its driver.

Each folder imports only those in the rows below it:

- ``cli`` is the ``telegraft`` command, which ``__main__`` starts.
- ``api`` has the chat's HTTP endpoints.
- ``ui`` has the web UI and the terminal client.
- ``client`` is the Python client.
- ``chat`` has the chat's commands, its state machine and its database.
- ``embedded`` runs a node inside a user's program, and ``plugin`` runs a user's program as a state machine.
- ``node`` drives Raft and one state machine on trio, and ``http`` is an HTTP server.
- ``transport`` carries messages between peers.
- ``storage`` keeps the log and the snapshots on disk.
- ``raft`` is the algorithm, without I/O.
- ``runtime`` has the configuration, the output and the event loop.
"""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "impl":
    raise ImportError("write telegraft.impl instead of impl, in imports and after `python -m`")
