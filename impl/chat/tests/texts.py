"""Hypothesis strategies for texts in which the rules of ``telegraft.impl.chat.text`` interact."""

import sys

from hypothesis import settings
from hypothesis import strategies as st

from telegraft.impl.tests.budget import examples

SEEDED = settings(max_examples=examples(150))


def _joined(pieces):
    return st.lists(pieces, min_size=3, max_size=24).map("".join)


_MARKDOWN = (
    "@ann|@ann|@Bob|@|a|1.|.|_|-|- |> |`|``|```|~~~|\\|](|)|://|www.|.org/|\u00e9|\u017f|\u212a|\ub2d8|\U0001f600"
)
markdown = _joined(st.sampled_from([*_MARKDOWN.split("|"), " ", " ", "\n", "\n", "\n\n", "\r\n", "    ", "\t"]))

_AWKWARD = (
    "aA1 \n\0=\u0338\u0301\u0323\u0345\u00e9\u0141\u00df\u0130\ufb01\uff21\u2122\u2139\u02bc\u20e3\ufe0f\u200c\u200d"
    "\u202e\u00ad\u05d5\u05d1\u05d4\u05d0\u05b8\u05be\u0627\u0644\u0648\u0628\u064e\u0661\u304b\u3099\uc11c\uc6b8\u1109"
    "\u1165\u314b\u8336\u093f\U0001f3f4\U000e0067\U000e007f\U0001e030\U00010efd"
)
unicode = _joined(st.sampled_from(_AWKWARD) | st.sampled_from(_AWKWARD[20:]) | st.characters(codec="utf-8"))


def every_character():
    planes = (*range(0xD800), *range(0xE000, 0x40000), *range(0xE0000, 0xE1000), sys.maxunicode)
    return [*map(chr, planes)]
