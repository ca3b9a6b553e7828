"""Bare Raft cores under seeded random faults. The module ``faults`` explains how a campaign works."""
