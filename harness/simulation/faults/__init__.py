"""The faults that need neither the chat's database nor its API. Start with ``injection.py``, which each one gets."""
