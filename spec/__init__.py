"""Executable specifications of Raft and the chat: pure values and functions that use only the standard library.

Start at docs/reference/promises.md, which lists each promise to users with the module that states it and its check.
"""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "spec":
    raise ImportError("write telegraft.spec instead of spec, in imports and after `python -m`")
