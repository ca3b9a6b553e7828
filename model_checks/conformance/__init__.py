"""Checks the implementation against the specification: in lockstep, by edge cover, and on recorded traces."""
