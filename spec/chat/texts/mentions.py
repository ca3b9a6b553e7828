"""Specification of the names that a text mentions.

A mention is ``@`` and a whole username, in any case. It is not part of a word, an email address, a URL or Markdown
code, and not escaped with a backslash. Letters of scripts that attach particles or use no spaces may touch it.
"""

import re

MAX_MENTIONS = 50
"""Maximum names that a message can mention; further ones are ignored."""

LETTER = (
    "[a-zA-Z0-9\u00aa\u00ad\u00b5\u00ba\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u02af\u0300-\u037d\u0386\u0388-\u0556"
    "\u0560-\u0588\u10a0-\u10ff\u1ab0-\u1aff\u1d00-\u1fff\u2c60-\u2c7f\ua720-\ua7ff\ufb00-\ufb06\uff21-\uff3a"
    "\uff41-\uff5a]"
)
"""A digit, or a letter or accent of the Latin, Greek, Cyrillic, Armenian or Georgian script."""

LIST_MARKER = r"(?:[-+*]|[0-9]{1,9}[.)])[ \t]"
FENCE = re.compile(rf"[ \t]*(?P<quote>>[ \t>]*)?(?:{LIST_MARKER}[ \t]*)?(?P<fence>`{{3,}}(?=[^`]*$)|~{{3,}})")

ESCAPE = r"\\(?:`+|[\\@])"
CODE_SPAN = rf"(?P<ticks>`{{1,4}})(?!`)(?:[^\n]|\n(?![ \t>]*(?:\n|{LIST_MARKER})))*?(?<!`)(?P=ticks)(?!`)|`+"
LINK_TARGET = r"\]\([^ \t\n()\]]*\)"
URL_START = rf"://|(?<!{LETTER})www\.|\.[a-zA-Z]{{2,24}}(?::[0-9]{{1,5}})?/"
URL = f"(?:{URL_START})[^\0- <>`\u00a0\u3000-\u3002\uff01-\uff0f\uff1a-\uff1f]*"
MENTION = f"(?<!{LETTER}|[._-])@(?P<name>[a-zA-Z0-9][a-zA-Z0-9._-]*)(?!{LETTER}|[._@-])"
TOKEN = re.compile("|".join((ESCAPE, CODE_SPAN, LINK_TARGET, URL, MENTION)))


def names_in(text: str) -> tuple[str, ...]:
    """Return the distinct names that a text mentions, in lowercase and in order of appearance.

    Trailing dots and dashes may be punctuation or part of the username, so "@ann." gives both "ann" and "ann.".
    """
    tokens = TOKEN.finditer(without_code_blocks(text))
    written = [token["name"].lower() for token in tokens if token["name"]]
    distinct = list(dict.fromkeys(written))

    names = []
    for name in distinct[:MAX_MENTIONS]:
        names += [name.rstrip(".-"), name]
    return tuple(dict.fromkeys(names))


def without_code_blocks(text: str) -> str:
    """Return the text with empty lines in place of its fenced and indented code blocks."""
    kept: list[str] = []
    open_fence = None  # the fence that began the current block
    indent_means_code = True  # only at the start of the text, or after a blank line outside a list
    is_in_list = False

    for line in text.replace("\r\n", "\n").split("\n"):
        if open_fence and (not open_fence["quote"] or re.match(r"[ \t]*>", line)):
            # Inside a fenced block. A block that began in a quote lasts only while lines begin with ">".
            closing = rf"[ \t>]*{open_fence['fence']}[`~]*[ \t]*"
            if re.fullmatch(closing, line):
                open_fence = None
            line = ""
        elif not line or (indent_means_code and line.startswith(("    ", "\t"))):
            # A blank line or indented code. In a list, indentation continues an item instead of marking code.
            open_fence = None
            indent_means_code = not is_in_list
            line = ""
        elif open_fence := FENCE.match(line):
            indent_means_code = False
            is_in_list = True  # the block may belong to a list item, so assume that it does
            line = ""
        else:
            indent_means_code = False
            is_in_list = bool(re.match(rf"[ \t]|{LIST_MARKER}", line))
        kept.append(line)
    return "\n".join(kept)
