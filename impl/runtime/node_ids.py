"""Defines the valid range of node ids: 1 to ``MAX_NODE_ID``."""

MAX_NODE_ID = 1023
"""The largest node id. It bounds the memory used to track peers."""
