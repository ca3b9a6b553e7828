"""Texts for the tests of everything that formats a message."""

from collections import Counter

from hypothesis import strategies as st

WORDS = [
    *("2*3*4", "2**3**4", "(a+b)*(c+d)*e", "a*-b*c", "长*宽*高", "-5", "+5", "~5", "1~~2~~3", "*123*456#"),
    *("__init__", "pkg/__init__.py", "a.__b__()", "_a_.b", "/_a_/", "snake_case_", "_a_b_.c", "f(*a,**b)"),
    *("*.py", "*.*", "*.tar.*", "**/*.js", "src/**/a/**", "*/*", "*_test_*", "'*a*'", "*a*.log", "a*", "*a*b*"),
    *(r"C:\kim\.config", r"\\host\c$\_a", r"C:\a\*.txt", r"^\[\d+\]\.\*$", r"\(a\)", r"\"a\"", r"¯\_(ツ)_/¯"),
    *("&amp;", "&#42;", "&copy", "<T>", "a<b>c", ">=5", ">5", ">>>", ">_<", "*_*", "don`t", "f[0]()", "f[0](<>)"),
]
"""Arithmetic, identifiers, globs, paths, patterns, entities and comparisons."""

AS_TYPED = [
    " ".join(WORDS[:10]),
    *("3. yes\n7. no", "1. a\n1. b", "3. a\n2. b", "007. Bond", "1) a\n2) b", "1. a\n2."),
    *("- a = 1\n+ a = 5", "- a\n+b", "+ tax", "- 5 degrees", "- $5", "10\n* 3\n= 30", "* * * * * run"),
    *(">= 5 nodes", "> 5 nodes", "> -0.5", "> a\n>= b", ">>> f()", "a\n>", "a\n```"),
    *("*p = (char*) q", "char *p;\nint* q;", "**kwargs and a*", r"*all in C:\logs\*", "make \\\n    test"),
    '[a](http://b.example "not this")',
]
"""Texts that CommonMark would change."""

PIECES = [
    *("*", "**", "_", "~~", "`", "```", "[", "]", "![", "<", ">", "\\", "- ", "1. ", "\n", "\r", " ", "\t", "\u2028"),
    *("](javascript:a)", "](http://a)", "http://a", "\x0b", "\xa0", "Ж", "Ж"),
]

_STARTS = st.sampled_from(["", "", "- ", "+ ", "* ", "1. ", "2. ", "7. ", "02. ", "2) ", "> ", ">", "  ", "    "])
_CONTENT = st.sampled_from([*PIECES, " *a* ", " **b** ", " ~~c~~ ", "`d`", "[e](http://a)"]) | st.sampled_from(WORDS)
_LINES = st.tuples(_STARTS, st.lists(_CONTENT, max_size=3).map("".join)).map("".join)
TEXTS = st.lists(_LINES, min_size=1, max_size=4).map("\n".join).map(lambda text: text[:150])
"""Mixtures of markup and technical words, short enough for a preview."""


def lost_and_added(typed, shown):
    """Return the characters, other than white space, that are shown less often than typed, and more often."""
    before = Counter("".join(typed.split()))
    after = Counter("".join(shown.split()))
    return set(before - after), set(after - before)
