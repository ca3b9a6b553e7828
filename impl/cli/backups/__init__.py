"""The commands that save a node's state, and that start a cluster anew from saved state. Start at ``backup``."""
