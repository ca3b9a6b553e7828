"""Telegraft as a system under test: its nodes, workloads, history checker, demo and scripted maintenance test.

Start at ``run``.
"""
