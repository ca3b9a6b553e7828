"""The faults that need chat nodes. ``kinds.py`` lists them together with those for any node."""
