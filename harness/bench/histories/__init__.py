"""Generates long histories from a seed, for benchmarks and tests of the checker."""
