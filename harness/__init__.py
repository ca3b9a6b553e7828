"""Fault-injection tests, deterministic simulation and benchmarks of running clusters."""
