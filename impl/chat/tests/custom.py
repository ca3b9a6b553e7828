"""Programs that stand for a state machine plug-in, and the entries with commands for them."""

import json
from itertools import count
from pathlib import Path

from telegraft.impl.chat.commands import CustomCommand, encode_command
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.plugin.process import PluginProcess
from telegraft.impl.raft.messages import Entry

KV = Path(__file__).resolve().parents[3] / "docs/examples/kv.py"

_numbers = count(1)


def entry(machine, command, *, txn_id=None, actor=0):
    """The next entry, with a command as JSON or as text."""
    index = machine.applied_index + 1
    text = command if isinstance(command, str) else json.dumps(command, ensure_ascii=False)
    asked = CustomCommand(actor, txn_id or f"t{next(_numbers)}", text, index << TIME_SHIFT)
    return Entry(index, 1, encode_command(asked))


def program(folder, text, name="own.py"):
    """A state machine that does what the text says."""
    path = folder / name
    path.write_text(text)
    path.chmod(0o755)
    return PluginProcess(path)
