"""Starts nodes on *crash images*, the files that a crash at some point of a run would have left.

``check`` has the tracers take the images, and ``search`` chooses which to try. ``trials`` restores one and judges it;
``recovery.start_nodes`` starts the nodes on it. ``findings`` describes a bug, and ``reproduction`` writes its script.
"""
