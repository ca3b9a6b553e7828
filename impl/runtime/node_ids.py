"""The ids that nodes may have: 1 to ``MAX_NODE_ID``."""

from __future__ import annotations

MAX_NODE_ID = 1023
"""It bounds the memory for the nodes that ever connect."""
