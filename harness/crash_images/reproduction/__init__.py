"""Writes the shell script with which a user reproduces a finding without the harness. Start at ``start_script``."""
