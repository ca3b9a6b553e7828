"""Starts nodes on the files that a crash has left, and finds out whether they recover. Start at ``start_nodes``."""
