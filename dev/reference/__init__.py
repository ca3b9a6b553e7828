"""Generates the pages in ``docs/reference`` from the code. Start with ``generate``, which lists them."""
