"""Generates passwords that are easy to guess and ones that are not, by the way in which they are composed."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

UNRELATED_LETTERS = "\u0431\u0432\u0433\u0434\u0436\u0437\u0438\u043a\u043b\u043c\u043d\u043f\u0444\u0446\u0447"
"""No common word or run of keys consists of these."""
KEY_ROWS = ("1234567890", "qwertyuiop", "asdfghjkl;", "abcdefghijklm")
FULL_WIDTH = {code: code + 0xFEE0 for code in range(0x21, 0x7F)}


def _letters(random: Random, count: int) -> str:
    return "".join(random.sample(UNRELATED_LETTERS, count))


def strong_password(random: Random) -> str:
    return _letters(random, 10)


def barely_strong_passwords(random: Random) -> Iterator[str]:
    """Yield passwords with a common part, and just enough else for a million guesses."""
    yield "password" + _letters(random, 4)
    yield "password" + random.choice(("738294", "629473", "947382"))
    yield "password" + random.choice(("7382", "6294")) + _letters(random, 2)
    yield "password20" + _letters(random, 3)
    yield "passwordqw" + _letters(random, 3)
    yield "passwordtyui" + _letters(random, 3)
    yield "password" + _letters(random, 1) * 2 + "#%&"
    yield "password20" + _letters(random, 2) + "#%"
    yield "telephone" + _letters(random, 3)


def weak_passwords(random: Random) -> Iterator[tuple[str, str]]:
    """Yield passwords that need fewer than a million guesses, each with a part that its refusal must name."""
    word = random.choice(("sunshine", "football", "princess", "superman"))
    year = str(random.choice((1957, 1974, 2018, 2027)))
    row = random.choice(KEY_ROWS)
    letters = _letters(random, 3)
    yield word + year + letters[0], year
    yield (word + "7!").upper().translate(FULL_WIDTH), word
    yield "p@ssw0rd" + letters, "p@ssw0rd"
    yield "password" + random.choice(("73829", "62947")), "password"
    yield "trustno1" + letters[:2], "trustno1"
    yield row + letters, row
    yield row[::-1], row[::-1]
    yield "passwordghj" + letters[:2], "ghj"
    yield letters[0] * 17 + letters[1:], letters[0] * 17
    yield letters[:2] * 5, letters[:2]
    yield "Telegraft" + year, "telegraft"
