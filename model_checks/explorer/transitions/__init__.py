"""Turns a specification into a transition system, with symmetry reduction. Start at ``transition_system``."""
