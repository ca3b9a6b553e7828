"""The plug-in guide shows the example that the tests run."""

from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"


def test_guide_shows_the_current_source_of_the_key_value_example() -> None:
    example = (DOCS / "examples/kv.py").read_text(encoding="utf-8")
    assert f"```python\n{example}```" in (DOCS / "embedding/plugins.md").read_text(encoding="utf-8")
