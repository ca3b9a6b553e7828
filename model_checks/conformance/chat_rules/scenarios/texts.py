"""Texts in which the rules for mentions and search terms interact."""

from itertools import chain
from random import Random

from telegraft.model_checks.conformance.chat_rules.driver import Driver
from telegraft.model_checks.conformance.chat_rules.steps import Tokenize
from telegraft.spec.chat.texts import mentions, search

MARKDOWN = (
    *("@ann", "@Bob", " @cat", " @d.e-", "@", "a", ".", "_", "-", "\u00e9", "\ub2d8"),
    *(" ", " ", "\n", "\n", "\n\n", "\r\n", "    ", "\t", "- ", "1. ", "> ", "\n> "),
    *("`", "``", "\n```", "~~~", "\\", "](", ")", "://", "www.", ".org/", ".org:80/"),
)
SCRIPTS = (
    "aA1 \0\u0301\u00e9\u0141\u00df\ufb01\u2122\u02bc\ufe0f\u200c\u200d\u00ad\u8336\uc11c\uc6b8",
    " \u05d5\u05db\u05e9\u05d1\u05dc\u05de\u05d4\u05d0\u05b8",  # Hebrew
    " \u0648\u0641\u0644\u0628\u0643\u0627\u0645\u064e\u200c",  # Arabic
)

CODE_POINTS = (range(0x3410), range(0x9FF0, 0xAC10), range(0xD7A0, 0xD800), range(0xF900, 0x10000))
"""The Basic Multilingual Plane, without the insides of its large uniform blocks."""

CHARACTERS_PER_TEXT = 16


def random_texts(driver: Driver, seed: str) -> None:
    random = Random(seed)
    for pieces in (*[MARKDOWN] * 5, *SCRIPTS) * 300:
        driver.take(Tokenize("".join(random.choices(pieces, k=random.randint(2, 16)))))


def every_character(driver: Driver) -> None:
    """Put each character into a word, and after a mention."""
    codes = list(chain(*CODE_POINTS))
    for first in range(0, len(codes), CHARACTERS_PER_TEXT):
        words = (f"@{code:x}{chr(code)}z" for code in codes[first : first + CHARACTERS_PER_TEXT])
        driver.take(Tokenize(" ".join(words)))


def longest_texts(driver: Driver) -> None:
    """Reach the limits on mentions and stems, and on the parts of a code span, an address and a list marker."""
    for excess in (-1, 0, 1, 2):
        driver.take(Tokenize(" ".join(f"@u{number}" for number in range(mentions.MAX_MENTIONS + excess))))
        driver.take(Tokenize("\uc11c" * (search.MAX_KOREAN_STEM + excess)))
    for length in range(1, 27):
        driver.take(Tokenize(f"a {'`' * length} @ann {'`' * length} a.{'b' * length}/@bob a.org:{'1' * length}/@cat"))
        driver.take(Tokenize(f"{'1' * length}. item\n\n    @ann"))
        driver.take(Tokenize(f"{' ' * length}@ann"))
