"""Lists the public surface: every name, option, route and metric that a user's program can depend on.

``harness/tests/public_surface.txt`` records the released surface, one item per line, with its parts after the colon.
``!`` marks a required part. ``make generate`` records additions. It refuses to drop anything, because existing programs
must keep working.
"""

from harness.tools.public_surface import command_lines, http_api, python_api, vocabularies
from harness.tools.public_surface.record import Surface


def surface() -> Surface:
    """Return each current public function, command, route and so on, mapped to its parameters, options or fields."""
    items = [*python_api.items(), *command_lines.items(), *http_api.items(), *vocabularies.items()]
    return dict(sorted(items))
