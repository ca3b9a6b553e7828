"""Executable specifications of Raft and the chat: pure values and functions that use only the standard library."""
