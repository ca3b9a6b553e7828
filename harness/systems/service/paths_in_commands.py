"""Puts a path such as ``$here`` into a command, so that it stays one path and never becomes code.

A path without special characters is safe anywhere. Any other is safe as an argument. The script of a shell gets it in
a variable, whose value no shell executes, so ``cd $here`` becomes:

    telegraft_here='/My Projects'; cd "${telegraft_here}"

Within any other text of several words, as in ``python -c`` or ``su -c``, its reader is unknown, so it is refused.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from telegraft.harness.systems.service.variables import STEPS, substitute
from telegraft.harness.workloads.adapter_error import AdapterError

PATHS = ("here", STEPS, "NODE_DIR")

PLAIN = re.compile(r"[\w@%+=:,./~-]*")

SHELL = r"(?<![\w.-])(?:a|ba|da|k|mk|z)?sh"

BEFORE_SCRIPT = re.compile(rf"{SHELL}(?=(?: \S+)* -[a-z]*c[a-z]*(?: |$))(?: [-+]\w*[oO] \w+| [-+][-\w]*)+$")
"""The words that precede a script, such as ``env A=1 bash -o pipefail -c``."""

WORDS_BEFORE_SCRIPT = 16

SHELL_LINE = re.compile(rf"#!.*{SHELL}\b.*\n")

READS_AGAIN = re.compile(rf"\beval\s|<<<|{SHELL}\s+-[a-z]*c\s")
"""After these, the value of a variable may become part of another script."""

MARK = re.compile(r"\0(\w+)\0")
"""Stands for a path until its place is known. No text of the file has a null character."""

HERE_DOCUMENT = r"""<<-?[ \t]*['"\\]?(?P<end>[A-Za-z_]\w*).*?(?:\n\t*(?P=end)(?=\n)|\Z)"""

PIECE = re.compile(rf"{MARK.pattern}|{HERE_DOCUMENT}|\$\(|.", re.DOTALL)

CLOSERS = {"'": "'", '"': '"', "`": "`", "$(": ")", "(": ")", "#": "\n"}

REFERENCES = {"'": "'\"${{{}}}\"'", '"': "${{{}}}"}
"""How a script uses a variable as one word, by the quote that is open."""

UNQUOTED_REFERENCE = '"${{{}}}"'

PREFIX = "telegraft_"


class UnsafePath(AdapterError):
    def __init__(self, name: str, path: str) -> None:
        super().__init__(
            f"${name} is {path!r}, whose special characters could become code, since a command has it within a "
            f"longer text. Pass it as an argument of its own, as in sh -c 'cat \"$0\"' ${name}, or use a folder whose "
            "path has only letters, digits, dots, dashes and underscores"
        )


def substitute_word(word: str, values: Mapping[str, str], before: Sequence[str]) -> str:
    """Replace the variables in a word that follows the words ``before``. Raises ``UnsafePath``."""
    marked, paths = _marked(word, values)
    if paths and BEFORE_SCRIPT.search(" ".join(before[-WORDS_BEFORE_SCRIPT:])):
        return _script(marked, paths)

    text = substitute(word, values)
    if paths and len(marked.split()) > 1 and not os.path.exists(text):
        raise UnsafePath(*min(paths.items()))
    return text


def substitute_file(name: str, content: str, values: Mapping[str, str]) -> str:
    """Replace the variables in the content of a file, which may be a shell script. Raises ``UnsafePath``."""
    marked, paths = _marked(content, values)
    if paths and (first_line := SHELL_LINE.match(marked)):
        return substitute(content.partition("\n")[0], values) + "\n" + _script(marked[first_line.end() :], paths)
    if paths and name.endswith((".sh", ".bash")):
        return _script(marked, paths)
    return substitute(content, values)


def _marked(text: str, values: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """Replace the variables, but leave a mark for each path that is not plain. Also return those paths."""
    special = [values[name] for name in PATHS if not PLAIN.fullmatch(values.get(name, ""))]
    marks = {name: f"\0{name}\0" for name, value in values.items() if any(path in value for path in special)}
    marked = substitute(text, {**values, **marks})
    return marked, {name: values[name] for name in MARK.findall(marked)}


@dataclass
class _Scope:
    """A quotation, a subshell or a comment that has begun. The script itself has no ``opener``."""

    opener: str = ""
    has_blank: bool = False
    variable: str = ""  # one with a path that it has

    def opens(self, piece: str, previous: str) -> bool:
        if self.opener in ("'", "#"):
            return False
        if self.opener == '"':
            return piece in ("$(", "`")
        return previous.isspace() if piece == "#" else piece in CLOSERS


def _script(marked: str, paths: Mapping[str, str]) -> str:
    """Return a script that begins by assigning the paths to variables, and uses those instead of the marks."""
    again = READS_AGAIN.search(marked)
    if again and (late := MARK.search(marked, again.end())):
        raise UnsafePath(late[1], paths[late[1]])

    parts = [f"{PREFIX}{name}={shlex.quote(path)}; " for name, path in paths.items()]
    scopes = [_Scope()]
    is_escaped = False
    for match in PIECE.finditer(marked):
        piece = match[0]
        scope = scopes[-1]
        if match["end"] and (within := MARK.search(piece)):
            raise UnsafePath(within[1], paths[within[1]])
        scope.has_blank |= piece.isspace()
        if name := match[1]:
            scope.variable = name
            piece = REFERENCES.get(scope.opener, UNQUOTED_REFERENCE).format(PREFIX + name)
        elif is_escaped:
            pass
        elif piece == CLOSERS.get(scope.opener):
            scopes.pop()
        elif scope.opens(piece, parts[-1][-1]):
            scopes.append(_Scope(piece))

        if scope.opener in REFERENCES and scope.variable and scope.has_blank:
            raise UnsafePath(scope.variable, paths[scope.variable])
        is_escaped = piece == "\\" and not is_escaped and scope.opener not in ("'", "#")
        parts.append(piece)
    return "".join(parts)
