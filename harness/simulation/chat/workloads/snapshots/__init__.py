"""Workloads for the snapshots of whole nodes."""
