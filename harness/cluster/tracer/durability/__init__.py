"""Decides which of a node's writes survive a power loss. Start at ``power_loss``."""
