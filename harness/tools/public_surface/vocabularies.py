"""The public names of node options, metrics, history formats, models and profiles."""

import re
from collections.abc import Iterator
from pathlib import Path

from linearizability import formats, models
from telegraft.harness.tools.public_surface.record import Item, marked
from telegraft.impl.api import metrics
from telegraft.impl.runtime.config import NodeConfig
from telegraft.model_checks import profiles


def items() -> Iterator[Item]:
    options = NodeConfig.model_fields.items()
    yield "options of a node", [marked(name, field.is_required()) for name, field in options]
    source = Path(metrics.__file__).read_text(encoding="utf-8")
    yield "metrics", sorted(set(re.findall(r'"(telegraft_[a-z_]+)"', source)))
    yield "formats of histories", list(formats.FORMATS)
    yield "models", models.names()
    yield "profiles", list(profiles.PROFILES)
