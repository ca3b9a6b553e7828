"""Polynomial-time checks for built-in models. Each verifies its own assumptions; see ``linearizability.fast_check``.

| module | model | assumptions | time |
|---|---|---|---|
| ``unique_register`` | register | no value is written twice | n log n |
| ``grow_only_set`` | set | only ``add`` and ``read``; no element is added twice | n log n, plus the elements read |
| ``unit_counter`` | counter | all amounts are the same positive number | n log n |
| ``unique_queue`` | queue | no value is enqueued while it may be present; responses are known | n log n |
| ``unique_stack`` | stack | no value is pushed while it may be present; responses are known | n log n |
| ``unique_priority_queue`` | priority and unordered queue | as for the queue | n log n |
| ``set_element`` | set | an element is added at most once and removed at most once; the whole set is not read | n |
| ``owned_mutex`` | mutex | every process alternates acquire and release | n log n |

Each check builds a linearization, which is then replayed. Other histories are left to the general search.

An operation takes effect at an *instant* of its closed interval, which is unbounded if it has no return. Sorting by
instants respects real time however ties are broken, so a check only needs to find the instants.

An update of unknown outcome happened if a response reflects it; otherwise it is omitted, which does not change the
verdict. A read with an unknown outcome or response gives no information. A *take* (dequeue or pop) without a response
may explain why a value is gone (``unanswered_removals``, ``replay``).
"""
