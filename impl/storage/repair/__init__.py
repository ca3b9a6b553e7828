"""Salvages and replaces a damaged log, and keeps what was replaced. Start at ``salvage``.

``telegraft.impl.node.integrity`` decides when to repair.
"""
