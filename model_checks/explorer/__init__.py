"""Explicit-state model checker: visits every reachable state of a specification within its bounds."""
