"""Simulates clusters of bare Raft cores, without nodes, storage or HTTP, and checks their invariants."""
