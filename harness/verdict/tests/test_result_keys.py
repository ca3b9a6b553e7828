"""A run writes every documented key of an object, unless the manual says when it is missing."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from telegraft.harness.verdict import result_keys
from telegraft.harness.verdict.decide import result_of
from telegraft.harness.verdict.result_keys import ScenarioKeys, SystemKeys
from telegraft.harness.verdict.tests.sample_findings import PARAMS, findings

MANUAL = Path(result_keys.__file__).resolve().parents[2] / "docs/reference/verdict.md"

BARE_OBJECTS = {
    "system": {},
    "adapter": {},
    "crash_images": {"findings": [{}], "start_kills": {}, "start_errors": {}},
    "protocol": {"verdict": "valid", "last_steps": [{}]},
    "check": {"verdict": "valid"},
    "digest": {},
    "examples": [{}],
}


def record_of(**keys):
    phases = ScenarioKeys(phases=[{"name": "backup", "begin_s": 0, "duration_s": 1, "passed": True}])
    found = replace(findings(), keys=[SystemKeys(**keys), phases])
    return result_of(PARAMS, found, run_dir="x", replay="y", duration_s=1).record()


def paths_in(value, path):
    yield path
    if isinstance(value, list):
        yield from paths_in(value[0], f"{path}[]") if value else ()
    elif isinstance(value, dict):
        for key, member in value.items():
            yield from paths_in(member, f"{path}.{key}")


@pytest.mark.parametrize("key", [*BARE_OBJECTS, "phases", "machine", "rate"])
def test_an_object_has_every_key_that_the_manual_promises(key):
    rows = re.findall(rf"^\| `({key}(?:\[\])?\.\S+)` \|(.*)$", MANUAL.read_text(), re.MULTILINE)
    promised = {path for path, meaning in rows if "It is missing" not in meaning}
    assert promised
    assert promised <= set(paths_in(record_of(**BARE_OBJECTS)[key], key))


def test_a_key_that_does_not_apply_is_missing_rather_than_null():
    record = record_of(crash_images={})
    assert not record.keys() & {"check", "digest", "protocol"}
    assert not record["crash_images"].keys() & {"start_kills", "start_errors"}
    assert not record["rate"].keys() & {"reached_per_s", "harness_cores"}
