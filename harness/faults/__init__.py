"""Fault injection: the families (types) of faults, their random schedule, and the nemesis, which executes it."""
