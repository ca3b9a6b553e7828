"""Feeds the Raft core, and applies what it commits. Start reading at ``driver``."""
