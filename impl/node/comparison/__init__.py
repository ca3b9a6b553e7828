"""Compares the states of the replicas. ``rounds`` exchanges their digests, and ``tally`` counts them."""
