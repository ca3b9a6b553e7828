"""Tests that apply to all commands of ``telegraft``: their help, messages, child processes and smoke runs."""
