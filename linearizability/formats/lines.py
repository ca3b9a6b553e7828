"""Former names of two functions in ``reader``."""

from linearizability.formats.reader import numbered_lines, open_history

lines_of, opened = numbered_lines, open_history
