"""The workloads of narrow plans. ``catalog.py`` lists them all."""
