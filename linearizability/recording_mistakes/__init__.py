"""Notices when a history was recorded in a way that its model may have misread, for example by ignoring its keys.

Start with ``misread_warnings``, which adds warnings to a result, and ``other_readings``, which refuses a history whose
verdict depends on the reading. ``recorded_keys`` decides whether a model applies to each key separately, and
``repeated_keys`` whether replies repeat their keys.
"""
