"""Benchmarks of the Raft core, storage, the explorer, the checker and a cluster under load, with their targets."""
