"""Campaigns of fault-injection runs on real processes: ``telegraft harness run --seeds``. Start at ``campaign``."""
