"""Campaigns of simulated clusters: ``telegraft harness simulate``, with its shrinking, replay and reports."""
