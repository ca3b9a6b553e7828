"""Decides the histories of queues and stacks without the general search. Start with ``unique_queue``.

``unique_queue``, ``unique_stack`` and ``unique_priority_queue`` take n log n steps. They assume that no value is put
while it may be present, and that the responses are known. ``bounded_queue`` handles rejected enqueues. The other
modules are their parts, and ``models.intervals`` explains what all fast paths have in common.

A *take* (dequeue or pop) without a response may explain why a value is gone (``unanswered_removals``, ``replay``).
"""
