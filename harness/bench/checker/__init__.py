"""Benchmarks of the linearizability checker (``telegraft bench check``)."""
