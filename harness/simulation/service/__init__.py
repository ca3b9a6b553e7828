"""Simulates an embedded state machine with its user's operations. See docs/embedding/simulation.md."""
