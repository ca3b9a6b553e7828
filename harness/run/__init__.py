"""Executes a fault-injection run: parameters, phases, run folder, progress display and verdict."""
