"""Runs the chat service on the application-independent Raft node of ``telegraft.impl.node``."""
