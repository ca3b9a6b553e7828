"""Fault injection: the families (types) of faults, their random schedule, and the ``Nemesis`` that injects them."""
