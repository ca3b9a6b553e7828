"""Declares each chat command once: its fields, schema version, reply types, HTTP routes and traits.

The version gate, authorization, the scheduling of queries, the client's requests and the conformance check are derived
from these declarations. Class names, tags and field order are part of the log format and never change. A new field goes
last and has a default, so that older entries still decode.

*Schema versions.* During an upgrade, nodes of two releases apply the same log, so a leader proposes a command only if
every member knows its version. The type alone is not enough: an older node would decode an unknown ``kind``, or drop an
unknown field, and diverge without an error. A command's version is therefore the greatest of the versions of its type
and of its field values (``Values``). To add a write, a kind or a field, declare it with a new version from
``telegraft.impl.runtime.formats``. Anything undeclared has the version ``UNKNOWN``, which every leader refuses. A
released version never changes: ``tests/released_commands.txt`` lists what each one contains.

A node that is far behind receives a snapshot instead of entries. If the rules of other commands depend on an addition,
the snapshot and database formats need new versions too (``telegraft.impl.chat.store``).
"""

# ruff: noqa: F403

# The order of the imports is that of ``DECLARATIONS``, which seeded workloads and the reference follow.
# isort: off
from telegraft.impl.chat.commands.declarations.registry import *
from telegraft.impl.chat.commands.declarations.chats import *
from telegraft.impl.chat.commands.declarations.accounts import *
from telegraft.impl.chat.commands.declarations.user_views import *
from telegraft.impl.chat.commands.declarations.directory import *
from telegraft.impl.chat.commands.declarations.files import *
from telegraft.impl.chat.commands.declarations.plugin import *
from telegraft.impl.chat.commands.declarations.push import *
from telegraft.impl.chat.commands.declarations.join_links import *
