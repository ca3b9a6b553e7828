"""Measures which known bugs and weak settings of other systems the harness finds. Start at ``expected_verdicts``."""
