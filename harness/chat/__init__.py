"""Telegraft as a system under test: its nodes, workloads and oracle, the demo and the scripted day."""
