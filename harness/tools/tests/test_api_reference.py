"""The generated pages in ``docs/reference``."""

from harness.tools.api_reference import FOLDER, PAGES, current_text
from harness.tools.reference.declarations import attributes
from impl.runtime.config import NodeConfig


def test_generated_pages_match_the_code():
    stale = [page for page in PAGES if (FOLDER / page).read_text(encoding="utf-8") != current_text(page)]
    assert stale == [], "run: make generate"


def test_every_node_option_has_a_description():
    described = {attribute.name for attribute in attributes(NodeConfig) if attribute.description}
    assert NodeConfig.model_fields.keys() <= described


class Commented:
    first: int  # a description
    # that continues
    # A remark about the following fields.
    second: int


def test_attribute_description_ends_before_a_comment_on_the_following_fields():
    assert [attribute.description for attribute in attributes(Commented)] == ["A description that continues.", ""]
