"""A strict HTML parser for tests: checks nesting and gives access to elements and text."""

from linearizability.report.tests import fixtures


class Document(fixtures.Document):
    """Raises ``AssertionError`` if elements do not nest, for a repeated attribute, and for a comment."""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        assert len({name for name, _ in attrs}) == len(attrs), f"<{tag}> says an attribute twice"
        super().handle_starttag(tag, attrs)

    def handle_comment(self, data: str) -> None:
        raise AssertionError(f"a comment: {data[:80]!r}")

    def of(self, tag: str, kind: str | None = None) -> list[dict[str, str | None]]:
        """The attributes of all elements of this tag, and of this class."""
        found = [attrs for name, attrs in self.tags if name == tag]
        return [attrs for attrs in found if kind is None or kind in (attrs.get("class") or "").split()]

    def words(self) -> str:
        """All text, with single blanks."""
        return " ".join(" ".join(text for texts in self.texts.values() for text in texts).split())


def check_harmless(document: Document, scripts: int) -> None:
    """Nothing in it acts: only this number of scripts, no handlers, and addresses only within the page."""
    assert len(document.of("script")) == scripts
    for tag, attrs in document.tags:
        assert tag not in {"iframe", "img", "object", "embed", "base", "style"} or (tag == "style" and not attrs)
        for name, value in attrs.items():
            assert not name.startswith("on"), f"a handler in <{tag}>"
            assert name != "style", "policies forbid styles in attributes"
            if name in {"href", "src", "action", "xlink:href"}:
                assert value is not None
                assert value.startswith(("/", "#")), f"<{tag} {name}={value}>"
                assert not value.startswith("//")
