"""Checks the implementation against the specification: step by step, on every transition, and on recorded traces."""
