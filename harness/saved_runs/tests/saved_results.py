"""Reads a result as from a folder of format 1, whose violations and parts may be only in its sentences."""

import json

from pydantic_core import to_jsonable_python

from telegraft.harness.saved_runs import upgrade
from telegraft.harness.verdict.remarks import Remark


def saved_result(record=(), /, **keys):
    def plain(value):
        if isinstance(value, Remark):
            return {"code": value.code, **value.model_dump()}
        return to_jsonable_python(value)

    return upgrade.result(json.dumps(dict(record) | keys, default=plain).encode(), {})
