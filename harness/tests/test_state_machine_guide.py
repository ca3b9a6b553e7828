"""The guide to one's own state machine shows the examples that the tests run."""

from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("name", ["kv.py", "counter.py"])
def test_the_guide_shows_the_example_as_it_is(name: str) -> None:
    example = (ROOT / "docs/examples" / name).read_text(encoding="utf-8")
    assert f"```python\n{example}```" in (ROOT / "docs/embedding/plugins.md").read_text(encoding="utf-8")
    assert len(example.splitlines()) <= 40
