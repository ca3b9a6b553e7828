"""The checks that read a run's history: lost and late writes, and what else explains a violation."""
