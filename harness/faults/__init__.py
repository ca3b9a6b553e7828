"""Fault injection: the families (types) of faults, their random ``schedule``, and the ``nemesis`` that injects them.

Start at ``family``. To add a fault, write its class in ``families``, and list it in ``registry``.
"""
