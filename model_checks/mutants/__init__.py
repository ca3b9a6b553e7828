"""Injected bugs (mutants): historical Raft bugs and those of the demos, used to show that the checks can fail."""

from model_checks.mutants.injection import Bug, Replacement, injected

__all__ = ["Bug", "Replacement", "injected"]
