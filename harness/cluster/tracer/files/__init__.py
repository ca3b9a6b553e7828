"""Copies, watches and compares the files in a node's directory."""
