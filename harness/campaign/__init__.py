"""Runs many seeds in parallel, and shrinks and reports the first failure, for simulated and real clusters alike."""
