"""Finds the cycles of dependencies between transactions that a level forbids. ``findings`` runs the steps.

``dependencies`` builds the graph, and ``graph`` decides whether it has a cycle. ``cycles`` finds and names short ones,
``shortcuts`` shortens them, and ``examples`` explains them. Where the unknown order of writes matters,
``version_order`` searches for one, and ``refutation`` explains why there is none, with ``case_analysis``.
"""
