"""Checks transactions that append to lists and read them against an isolation level: the model ``list-append``.

``steps`` groups the steps by key. ``inference`` finds the anomalies that need no cycle and the dependencies between
transactions. ``graph`` decides whether those form a cycle, ``cycles`` finds and names short ones, and ``sentences``
explains them. ``levels`` says which level forbids what, and ``list_append`` gives the verdict.
"""
