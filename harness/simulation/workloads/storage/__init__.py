"""Workloads that drive one part of a node's storage by itself, under crashes, errors and damage, against a model."""
