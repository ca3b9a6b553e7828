"""Runs many seeds in parallel, and shrinks and reports the first failure.

There is one subpackage for each kind of run: ``real`` processes, ``simulated`` clusters, and the bare ``raft_core``.
"""
