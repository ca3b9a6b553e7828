"""Names what a campaign must do with a service before it is valid."""

PREFIX = "service: "
"""A run of a user's service lists the events that apply to it under this prefix, and its campaign requires them."""

COMMAND_SUCCEEDED = f"{PREFIX}a command succeeded"
QUERY_SUCCEEDED = f"{PREFIX}a query succeeded"
UPGRADED = f"{PREFIX}a command was applied after the upgrade"
HISTORY_CHECKED = f"{PREFIX}the model accepted a history"

REPLACED = "embedded member replaced"
RESTORED = "embedded cluster restored from a backup"
REBUILT = "embedded replica rebuilt"

COVERAGE = (COMMAND_SUCCEEDED, REPLACED, RESTORED)
