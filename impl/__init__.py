"""The implementation: Raft core, log, network, state machine, the node that drives them, HTTP API, client."""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "impl":
    raise ImportError("write telegraft.impl instead of impl, in imports and after `python -m`")
