"""Polynomial checks of built-in models, each under assumptions that it verifies: see ``linearizability.fast_check``.

| module | model | assumptions | time |
|---|---|---|---|
| ``unique_register`` | register | no value is written twice | n log n |
| ``grow_only_set`` | set | only ``add`` and ``read``; no element is added twice | n log n, and the elements read |
| ``unit_counter`` | counter | all amounts are the same positive number | n log n |
| ``unique_queue`` | queue | no value is enqueued while it may be inside; answers are known | n log n |
| ``unique_stack`` | stack | no value is pushed while it may be inside; answers are known | n log n |
| ``unique_ranks`` | priority and unordered queue | as for the queue | n log n |
| ``set_element`` | set | an element is added at most once and removed at most once; the whole set is not read | n |
| ``owned_mutex`` | mutex | every process acquires and releases in turn | n log n |

Theory of operation
-------------------
Each module states the conditions on the operations' instants, and why they suffice: it builds an order, and the checker
replays it. Histories outside of the assumptions are left to the general search. For stacks and priority queues an order
is first looked for in one pass (``nested``, ``least_first``), which takes a fraction of the time and proves nothing if
it fails.

*Instants.* An operation takes effect at an instant of its closed interval. Sorted by such instants, with ties broken
freely, the operations respect the recorded times; so a check need only find the instants. An operation without a return
has an interval without end.

*Operations that need not have happened.* An update of unknown outcome that no reply shows is left out, which does not
change the verdict. One that a reply shows did happen. A read of unknown outcome, or with an unknown reply, gives no
information. An operation that took an unknown value from a collection, or none, may explain why a value is gone
(``deadlines``, ``carried_out``).
"""
