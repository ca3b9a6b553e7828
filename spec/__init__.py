"""Executable specifications of Raft and the chat: pure values and functions that use only the standard library.

Start at docs/reference/promises.md, which lists each promise to users with the module that states it and its check.
"""
