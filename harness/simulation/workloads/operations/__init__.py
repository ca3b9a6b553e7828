"""Workloads that take clusters of their own through the events of an operator's manual, one fault at a time."""
