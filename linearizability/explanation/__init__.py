"""Explains why a history is invalid, with a few operations and a sentence. Start with ``explanation``.

It takes the operations from ``minimal_core`` or ``state_before_violation``. ``earliest`` chooses the partition to
explain, and ``suspect`` describes where a search was stuck when it gave up.
"""
