"""Lists the public surface: every name, option, route, metric and JSON key that a user's program can depend on.

``harness/tests/public_surface.txt`` records the released surface, one item per line, with its parts after the colon.
``!`` marks a required part. ``make generate`` records additions. It refuses to drop anything, because existing programs
must keep working.
"""

from telegraft.harness.tools.public_surface import command_lines, http_api, json_outputs, python_api, vocabularies
from telegraft.harness.tools.public_surface.record import Surface


def surface() -> Surface:
    """Return each current public function, command, route and so on, mapped to its parameters, options or fields."""
    parts = (python_api, command_lines, json_outputs, http_api, vocabularies)
    return dict(sorted(item for part in parts for item in part.items()))
