"""How each kind of user text is normalized and compared. ``docs/chat/text.md`` states the rules.

Replicas may run Pythons with different Unicode tables. So characters are classified only by fixed ranges, never by
``\\w``, ``isalpha`` or the like, and only those of ``unicode_14`` are normalized or case-folded.
"""

import re
import unicodedata
from collections.abc import Container
from functools import cache
from itertools import filterfalse, groupby, islice
from typing import Final, Literal, TypeAlias

from telegraft.impl.chat.unicode_14 import WORD_CHARACTERS

# --- normalization forms and passwords --------------------------------------------------------------------------

Form: TypeAlias = Literal["NFC", "NFD", "NFKC", "NFKD"]

_COMPOSING_SYMBOLS: Final = "<=>\u2190-\u22ff"  # with U+0338 they form symbols such as "not equal"


@cache
def _stable_runs() -> re.Pattern[str]:
    return re.compile(f"[{WORD_CHARACTERS}{_COMPOSING_SYMBOLS}]+")  # takes 10 ms, and ASCII does not need it


def normalize(form: Form, text: str) -> str:
    """Normalize a text as Unicode 14.0 does, which leaves later characters alone."""
    if text.isascii():
        return text
    return _stable_runs().sub(lambda run: unicodedata.normalize(form, run[0]), text)


def normalize_password(password: str) -> str:
    """Return the form of a password that is hashed."""
    return normalize("NFKC", password)


def password_forms(password: str) -> list[str]:
    """Return the distinct forms in which a password may have been hashed. Earlier releases hashed it as typed."""
    others = (normalize(form, password) for form in ("NFC", "NFD", "NFKD"))
    return list(dict.fromkeys((normalize_password(password), password, *others)))


# --- names, topics, labels and reactions ------------------------------------------------------------------------

_BIDI_CONTROLS: Final = "\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"
_INVISIBLE: Final = (
    "\u00ad\u034f\u115f\u1160\u17b4\u17b5\u2060-\u2065\u206a-\u206f\u3164\ufeff\uffa0\ufff0-\ufffb"
    "\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e00ff\U000e01f0-\U000e0fff"
)
_VARIATION_SELECTORS: Final = "\u180b-\u180f\ufe00-\ufe0f\U000e0100-\U000e01ef"
_JOINERS: Final = f"\u200c\u200d{_VARIATION_SELECTORS}"
_REGIONAL_FLAG: Final = "\U0001f3f4[\U000e0030-\U000e0039\U000e0061-\U000e007a]{3,7}\U000e007f"  # such as Scotland's

_HIDDEN = re.compile(f"({_REGIONAL_FLAG})|[\0-\x08\x0e-\x1f\x7f-\x84\x86-\x9f\u200b\u2800{_BIDI_CONTROLS}{_INVISIBLE}]")
# Joiners shape emoji and many scripts. Latin letters need none, and nothing needs more than two in a row.
_IDLE_JOINERS = re.compile(
    f"(?<![^\0-\u00a8\u00af-\u024f])(?!\ufe0f\u20e3)[{_JOINERS}]+|([{_JOINERS}]{{2}})[{_JOINERS}]+"
)
_COMMON_EMOJI = re.compile("[\u2600-\u27bf\U0001f300-\U0001faff]+\ufe0f?")  # which no rule changes
_LINE_BREAKS = re.compile("[\t-\r\x85\u2028\u2029]+")


def clean_paragraph(text: str) -> str:
    """Remove the control characters, bidi controls and invisible characters, except for tabs and line breaks."""
    return _IDLE_JOINERS.sub(r"\1", _HIDDEN.sub(r"\1", text))


def clean_line(text: str) -> str:
    """Like ``clean_paragraph``, but also replace tabs and line breaks with a space."""
    if text.isascii() and text.isprintable():
        return text
    return clean_paragraph(_LINE_BREAKS.sub(" ", text))


def normalize_reaction(text: str) -> str:
    """Return the form in which a reaction is stored."""
    if _COMMON_EMOJI.fullmatch(text):
        return text
    return clean_line(normalize("NFC", clean_line(text))).strip(" ")  # composing can leave a joiner after Latin


def reaction_key(text: str) -> str:
    """Return what the spellings of a reaction share. Keyboards differ in sending an emoji's variation selectors."""
    return text.replace("\ufe0e", "").replace("\ufe0f", "")


CLEANERS: Final = {"create": clean_line, "name": clean_line, "topic": clean_paragraph, "react": normalize_reaction}
"""The rule for the text of each kind of message that has one. Texts, replies and edits stay as they were sent."""

# --- file names -------------------------------------------------------------------------------------------------

MAX_FILE_NAME_BYTES: Final = 255

MAX_EXTENSION_CHARACTERS: Final = 16
"""The longest extension that survives the shortening of a name."""

UNNAMED_FILE: Final = "file"

_SURROGATES = re.compile("[\ud800-\udfff]")  # which stand for the undecodable bytes of a name on disk
_EXTENSION = re.compile(rf"(?:\.tar)?\.[^. ]{{1,{MAX_EXTENSION_CHARACTERS}}}\Z")


def clean_file_name(name: str) -> str:
    """Return the form in which a file's name is stored: the last part of its path, as one short, clean line."""
    path = _SURROGATES.sub("\ufffd", name).replace("\\", "/")
    _, _, name = path.rstrip("/").rpartition("/")
    name = clean_line(name).strip()

    if len(name.encode()) > MAX_FILE_NAME_BYTES:
        found = _EXTENSION.search(name)
        extension = found[0] if found else ""
        stem = name.encode()[: MAX_FILE_NAME_BYTES - len(extension.encode())]
        name = stem.decode(errors="ignore") + extension

    # Stripping or shortening can expose a joiner, or leave a part of an emoji.
    while (cleaned := clean_line(name).strip()) != name:
        name = cleaned
    return UNNAMED_FILE if name in ("", ".", "..") else name


# --- mentions ---------------------------------------------------------------------------------------------------

MAX_MENTIONS: Final = 50
"""The number of mentions that count in one message."""

_ALPHABETIC: Final = (
    "a-zA-Z0-9\u00aa\u00ad\u00b5\u00ba\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u02af\u0300-\u037d\u0386\u0388-\u0556"
    "\u0560-\u0588\u10a0-\u10ff\u1ab0-\u1aff\u1d00-\u1fff\u2c60-\u2c7f\ua720-\ua7ff\ufb00-\ufb06\uff21-\uff3a"
    "\uff41-\uff5a"
)
"""Latin, Greek, Cyrillic, Armenian and Georgian. Other scripts attach particles to a name, or use no spaces."""

_LIST_MARKER: Final = r"(?:[-+*]|[0-9]{1,9}[.)])[ \t]"
_INDENTED: Final = r"(?:(?:[ ]{4}|\t)[^\n]*\n*)+"
_CODE_BLOCK = re.compile(
    rf"""
    (?<![^\n]) (?:
        \A\n* {_INDENTED}
        # A fence ends at one that is at least as long, or with the quote or text that contains it.
      | [ \t]* (?P<quote>>[ \t>]*)? (?:{_LIST_MARKER}[ \t]*)? (?P<fence>`{{3,}}(?![^`\n]*`)|~{{3,}}) [^\n]*
        (?: \n (?(quote)(?=[ \t]*>)) (?![ \t>]*(?P=fence)[`~]*[ \t]*(?![^\n])) [^\n]* )*
        (?: \n (?(quote)(?=[ \t]*>)) [^\n]* )?
        # Indented lines are code unless they continue a paragraph or a list.
      | (?![ \t]|{_LIST_MARKER}) (?P<before>[^\n]+) \n\n+ {_INDENTED}
    )
    """,
    re.VERBOSE,
)
_INLINE = re.compile(
    rf"""
    (?=[\\`:.\]@w]) (?:  # skips other characters quickly
        \\ (?:`+|[\\@])
        # A code span ends within its paragraph. The limit on its delimiter keeps the scan linear.
      | (?P<ticks>`{{1,4}})(?!`) (?: [^\n] | \n(?![ \t>]*(?:\n|{_LIST_MARKER})) )*? (?<!`)(?P=ticks)(?!`)
      | `+
      | \]\( [^ \t\n()\]]* \)
      | (?: :// | (?<![{_ALPHABETIC}])www\. | \.[a-zA-Z]{{2,24}}(?::[0-9]{{1,5}})?/ )
        [^\x00- <>`\u00a0\u3000-\u3002\uff01-\uff0f\uff1a-\uff1f]*
      | (?<![{_ALPHABETIC}._-]) @ (?P<name>[a-zA-Z0-9][a-zA-Z0-9._-]*) (?![{_ALPHABETIC}._@-])
    )
    """,
    re.VERBOSE,
)


def names_in(text: str) -> list[str]:
    """Return the distinct usernames that a Markdown text mentions. Trailing dots and dashes may be punctuation
    or part of the username, so such a name counts both with and without them."""
    prose = text.replace("\r\n", "\n")
    if "```" in prose or "~~~" in prose or "    " in prose or "\t" in prose:
        prose = _CODE_BLOCK.sub("\\g<before>\n\n", prose)
    if "`" not in prose:
        # Only a code span extends across a space, so the words before the first "@" and after the last do not matter.
        start = prose.rfind(" ", 0, prose.find("@")) + 1
        end = prose.find(" ", prose.rfind("@"))
        prose = prose[start:] if end < 0 else prose[start:end]

    written = {name.lower(): None for _, name in _INLINE.findall(prose) if name}
    names: dict[str, None] = {}  # an ordered set
    for name in islice(written, MAX_MENTIONS):
        names[name.rstrip(".-")] = None
        names[name] = None
    return list(names)


def escape_mentions(text: str, kept: Container[str]) -> str:
    """Put a backslash before each mention of a name that is not ``kept``. Code, URLs and email addresses stay."""
    if "@" not in text:
        return text

    # The prose keeps every "@" of the text, so that a mention is found again by counting them.
    prose = _CODE_BLOCK.sub(_without_code, text.replace("\r\n", "\n"))
    pieces = text.split("@")
    signs = 0
    counted = 0
    for token in _INLINE.finditer(prose):
        name = (token["name"] or "").lower()
        if name and name not in kept and name.rstrip(".-") not in kept:
            signs += prose.count("@", counted, token.start())
            counted = token.start()
            pieces[signs] += "\\"
    return "@".join(pieces)


def _without_code(block: re.Match[str]) -> str:
    before = block["before"] or ""
    signs = "@" * block[0].count("@", len(before))
    return f"{before}\n\n{signs}\n\n"


# --- search terms -----------------------------------------------------------------------------------------------

MAX_KOREAN_STEM: Final = 12
"""The most syllables at the beginning of a Korean word by which it is found."""

SCANNED_AT_ONCE: Final = 256
"""The characters per scan for separators, and per decomposition. Both are slow, and hold the GIL."""

_PICTOGRAPHS = re.compile("[\U0001f300-\U0001faff]+")
_IGNORED = re.compile(f"(?![\ufe0e\ufe0f])[\u200d{_BIDI_CONTROLS}{_INVISIBLE}{_VARIATION_SELECTORS}]")
# Emoji, and signs such as "trade mark", that decompose into letters or digits but are no part of the next word.
_SIGNS = re.compile(
    "([\u00bc-\u00be\u20a8\u2100\u2101\u2103\u2105\u2106\u2109\u2116\u2120-\u2122\u2139\u213b\u2150-\u215f\u2460-\u249b"
    "\u3200-\u33ff\U0001f14a-\U0001f14f\U0001f16a-\U0001f16c\U0001f190]|.(?=\ufe0f))"
)
_ACCENTS = re.compile(
    "[\u0300-\u036f\u0483-\u0489\u1ab0-\u1aff\u1dc0-\u1dff\ufe20-\ufe2f"
    "\u0591-\u05bd\u05bf\u05c1\u05c2\u05c4\u05c5\u05c7"  # Hebrew
    "\u0610-\u061a\u0640\u064b-\u065f\u0670\u06d6-\u06ed\u0730-\u074a]"  # Arabic and Syriac
)
_PLAIN_LETTERS: Final = str.maketrans(
    dict(zip("łøđðħıŧŋƀǥɨʉɓɗƙƴəǝɛɔ", "loddhitnbgiubdkyeeeo", strict=True))
    | {"æ": "ae", "œ": "oe", "þ": "th"}
    | dict(zip("\u0671\u0649\u06cc\u06a9\u0629", "\u0627\u064a\u064a\u0643\u0647", strict=True))  # Arabic variants
    | {chr(zero + digit): str(digit) for zero in (0x660, 0x6F0, 0x966, 0x9E6) for digit in range(10)}
    | dict.fromkeys("\u02b9\u02bb\u02bc\ufe0e\ufe0f" + "".join(map(chr, range(0x20D0, 0x20F1))), " ")  # as punctuation
)
_KOREAN = "[\uac00-\ud7a3]"
_HEBREW = "[\u05d0-\u05ea]"
_ARABIC = "[\u0620-\u064a\u066e-\u06d5]"
_OWN_WORD = re.compile(
    "([\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u1950-\u19df\u1a20-\u1aaf\u1b00-\u1b7f\u3005-\u3007\u3040-\u312f"
    "\u31f0-\u31ff\u3400-\u4dbf\u4e00-\u9fff\ua000-\ua48f\ua980-\ua9df\uf900-\ufaff\U00020000-\U0003ffff]"
    f"|{_KOREAN}+|{_HEBREW}+|{_ARABIC}+)"
)
_KOREAN_WORD = re.compile(f"{_KOREAN}{{2,}}")
# The conjunction, preposition and article with which a Hebrew or an Arabic word may begin, and the rest of it.
_PREFIXED_WORD = re.compile(
    "(?<![^ ])(?=[\u05d1-\u0648])(\u05d5?\u05db?\u05e9?[\u05d1\u05db\u05dc\u05de]?\u05d4?"
    f"[\u0648\u0641]?(?:\u0644\u0644|[\u0628\u0643\u0644]?(?:\u0627\u0644)?))({_HEBREW}+|{_ARABIC}*)"
)
_WORD = re.compile(r"[^\x00-/:-@\[-`{-\x7f]+")  # as for FTS5: all but the ASCII characters that are not alphanumeric
_ASCII_WORDS = re.sub(rb"[^a-z0-9]", b" ", bytes(range(256)).lower())  # translates those to spaces, and folds case


@cache
def _separators() -> re.Pattern[str]:
    return re.compile(f"[^\x01-\x7f{WORD_CHARACTERS}]+")  # and NUL, at which SQLite's JSON functions end a string


def _without_separators(text: str) -> str:
    """Replace the non-ASCII characters that belong to no word with spaces."""
    if len(text) <= SCANNED_AT_ONCE:
        return _separators().sub(" ", text)
    starts = range(0, len(text), SCANNED_AT_ONCE)
    return "".join([_without_separators(text[start : start + SCANNED_AT_ONCE]) for start in starts])


def _decomposed(text: str) -> str:
    """Return a text's words in the form NFKD. Repeated words may be dropped."""
    if len(text) <= SCANNED_AT_ONCE:
        return unicodedata.normalize("NFKD", text)
    starts = range(0, len(text), SCANNED_AT_ONCE)
    text = "".join([_decomposed(text[start : start + SCANNED_AT_ONCE]) for start in starts])
    text = " ".join(dict.fromkeys(text.split(" ")))  # one character can stand for a phrase of 18
    if unicodedata.is_normalized("NFKD", text):
        return text

    # A run of combining marks spans several pieces. ``unicodedata`` would take quadratic time to order it.
    runs = groupby(text, key=lambda character: unicodedata.combining(character) > 0)
    return "".join(["".join(sorted(run, key=unicodedata.combining)) for _, run in runs])


def words_in(text: str) -> frozenset[str]:
    """Return the words of a search query."""
    return frozenset(_WORD.findall(text.lower() if text.isascii() else _folded(text)))


def terms_in(text: str) -> frozenset[str]:
    """Return the query words that find a message: its words, also without their particles."""
    if text.isascii():  # several times as fast as the pattern, and a search does this for each result
        return frozenset(text.encode().translate(_ASCII_WORDS).decode().split())
    return frozenset(_WORD.findall(indexed_text(text)))


def has_terms(text: str, words: frozenset[str]) -> bool:
    """Return whether these query words all find the text. Its ASCII words often suffice, and need no folding."""
    if not text.isascii() and words <= terms_in(" ".join(filter(str.isascii, text.split(" ")))):
        return True
    return words <= terms_in(text)


def indexed_text(text: str) -> str:
    """Return the form of a text that is indexed: FTS5's ``ascii`` tokenizer splits it into the search terms."""
    if text.isascii():
        return text.replace("\0", " ")

    # Folding is slow, and often only a few words need it, for an emoji, an accent or a typographic apostrophe.
    words = text.split(" ")
    plain = " ".join(filter(str.isascii, words)).replace("\0", " ").lower()
    text = " ".join(filterfalse(str.isascii, words))
    folded = _folded(text)
    if "\u200c" in text:  # the half space of Persian, which writers often omit
        folded += " " + _folded(text.replace("\u200c", ""))

    # Korean attaches particles to the end of a word, and Hebrew and Arabic to its beginning.
    stems = {
        word[:end] for word in _KOREAN_WORD.findall(folded) for end in range(1, min(len(word), MAX_KOREAN_STEM + 1))
    }
    for prefix, rest in set(_PREFIXED_WORD.findall(folded)):
        word = prefix + rest
        most_dropped = min(len(prefix), len(word) - 2)  # a stem keeps two letters
        stems.update(word[dropped:] for dropped in range(1, most_dropped + 1))
    return " ".join([plain, folded, *sorted(stems)])


def _folded(text: str) -> str:
    """Return a text's words without case and accents, separated by ASCII characters.

    Each step handles the whole string, because a Python loop over the characters would hold the GIL for too long.
    """
    text = _PICTOGRAPHS.sub(" ", text)  # they are separators, and the slowest ones to recognize below
    spaced = " ".join(_SIGNS.split(_IGNORED.sub("", text)))
    known = _without_separators(spaced)

    # Twice, because Unicode does not promise that case folding keeps a text normalized.
    plain = _ACCENTS.sub("", _decomposed(known)).casefold()
    plain = _ACCENTS.sub("", _decomposed(plain)).translate(_PLAIN_LETTERS)

    composed = unicodedata.normalize("NFC", _without_separators(plain))
    return " ".join(_OWN_WORD.split(composed))
