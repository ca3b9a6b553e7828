"""Executable specifications of Raft and the chat: pure values and functions that use only the standard library.

Start at docs/reference/promises.md, which lists each promise to users with the module that states it and its check.
Each part imports only those in the rows below it:

- ``raft_protocol`` is the abstract protocol whose safety is proved for any cluster size.
- ``raft`` specifies our Raft, ``raft_tla`` translates ``raft.tla``, ``chat`` specifies the chat service, and
  ``state_comparison`` says what replicas conclude from each other's digests.
- ``language`` has the kinds of properties that all specifications use.
"""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "spec":
    raise ImportError("write telegraft.spec instead of spec, in imports and after `python -m`")
