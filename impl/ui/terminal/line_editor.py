"""Edits the input line with prompt_toolkit's input parser, buffer and readline commands.

The library's ``Application`` is never run, because that takes an asyncio loop. ``LineEditor.feed`` calls its key
processor directly, so a key handler runs in the caller's trio task and may use the controller.

The keys are listed here, because the library's default set includes commands that need asyncio, that send the line,
and that insert the escape sequence of an unbound key.
"""

import codecs
import re
import unicodedata
from collections import deque
from collections.abc import Callable
from functools import partial

import prompt_toolkit.document
from prompt_toolkit.application import Application
from prompt_toolkit.application.current import set_app
from prompt_toolkit.buffer import Buffer
from prompt_toolkit.filters import Condition, is_searching
from prompt_toolkit.history import DummyHistory
from prompt_toolkit.input import DummyInput
from prompt_toolkit.input.ansi_escape_sequences import ANSI_SEQUENCES
from prompt_toolkit.input.vt100_parser import Vt100Parser
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent, merge_key_bindings
from prompt_toolkit.key_binding.bindings.emacs import load_emacs_search_bindings
from prompt_toolkit.key_binding.bindings.named_commands import get_by_name
from prompt_toolkit.key_binding.key_processor import KeyProcessor
from prompt_toolkit.keys import Keys
from prompt_toolkit.layout import BufferControl, HSplit, Layout, SearchBufferControl, Window
from prompt_toolkit.output import DummyOutput
from prompt_toolkit.search import SearchState

from telegraft.impl.ui.terminal.text_layout import CODE_POINTS_PER_CELL

HISTORY_LINES = 50
MAX_PASTE_CHARACTERS = 100_000

READLINE_COMMANDS = {
    "beginning-of-buffer": ("home", "c-a"),
    "end-of-buffer": ("end", "c-e"),
    "backward-word": ("c-left", "escape left", "escape b"),
    "forward-word": ("c-right", "escape right", "escape f"),
    "kill-word": ("c-delete", "escape d"),
    "backward-kill-word": ("escape backspace",),
    "unix-word-rubout": ("c-w",),
    "yank": ("c-y",),
    "yank-pop": ("escape y",),
    "undo": ("c-_", "c-x c-u"),
    "previous-history": ("up", "c-p"),
}
"""The keys of the library's commands. Alt arrives as ``escape``."""

# The library's words consist of ASCII letters, so Alt+Backspace would take only the last letter or accent of "café".
prompt_toolkit.document._FIND_WORD_RE = re.compile(r"([^\s!-/:-@\[-`{-~]+)")

# The library takes Enter with Shift or Ctrl for Enter, which would send half a message. They add a line, as with Alt.
ANSI_SEQUENCES.update({f"\x1b[27;{modifiers};13~": (Keys.Escape, Keys.Enter) for modifiers in (2, 5, 6)})


def trim(text: str) -> str:
    """Remove the whitespace around a text, but keep the indentation of the first of several lines."""
    stripped = text.strip()
    indent = text[: len(text) - len(text.lstrip())].rpartition("\n")[2]
    return indent + stripped if "\n" in stripped else stripped


class _Parser(Vt100Parser):
    """Bounds the library's buffer for an unfinished paste, which it copies and searches after every read."""

    def feed(self, data: str) -> None:
        super().feed(data)
        if self._in_bracketed_paste:  # keeps enough to be too long, and to find the end
            self._paste_buffer = self._paste_buffer[-(MAX_PASTE_CHARACTERS + len("\x1b[201~")) :]


class LineEditor:
    """An editor with history for one line of input, which may contain line breaks. Add other keys to ``bindings``."""

    def __init__(self, on_change: Callable[[], None], notify: Callable[[str], None]) -> None:
        self.bindings = _editing_bindings(notify)
        self._history: deque[str] = deque(maxlen=HISTORY_LINES)
        self._buffer = Buffer(on_text_changed=lambda _: on_change())
        self._search = SearchBufferControl(Buffer(history=DummyHistory()))
        line = BufferControl(self._buffer, search_buffer_control=self._search)
        layout = Layout(HSplit([Window(line), Window(self._search)]))
        self._app: Application[None] = Application(layout, input=DummyInput(), output=DummyOutput())
        self._app.timeoutlen = None  # type: ignore[assignment]  # its timer needs asyncio; see ``forget_escape``
        self._keys = KeyProcessor(merge_key_bindings([self.bindings, load_emacs_search_bindings()]))
        self._parser = _Parser(self._keys.feed)
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")

    @property
    def text(self) -> str:
        return self._buffer.text

    def feed(self, data: bytes) -> None:
        """Apply the keys in a piece of the terminal's input."""
        self._parser.feed(self._decoder.decode(data))
        if data == b"\x1b" and self._app.layout.is_searching:  # Esc ends a search at once
            self._parser.flush()
        with set_app(self._app):
            self._keys.process_keys()

    def forget_escape(self) -> None:
        """Drop an Esc that no key has followed, so that the next key is not taken for one with Alt."""
        self._parser.flush()
        self._keys.reset()

    def shown(self) -> tuple[str, int, str | None]:
        """Return the text to display, the cursor's position in it, and the query if the history is being searched."""
        if not self._app.layout.is_searching:
            return self.text, self._buffer.cursor_position, None
        query = self._search.buffer.text
        found = self._buffer.document_for_search(SearchState(query, self._search.searcher_search_state.direction))
        return found.text, found.cursor_position, query

    def submit(self) -> str:
        """Empty the line, and return its text."""
        text = trim(self.text)
        if text:
            self._history.append(text)
        self._buffer.reset()
        self._buffer._working_lines.extendleft(reversed(self._history))  # the library loads these in an asyncio task
        self._buffer.working_index = len(self._history)
        return text


def _editing_bindings(notify: Callable[[str], None]) -> KeyBindings:
    bindings = KeyBindings()
    for name, sequences in READLINE_COMMANDS.items():
        for keys in sequences:
            bindings.add(*keys.split())(get_by_name(name))

    # The library's versions of these split graphemes, or stop at a line break.
    add_edit = partial(bindings.add, save_before=lambda event: not event.is_repeat)  # one step to undo
    add_edit("backspace")(lambda event: _delete_behind(event.current_buffer))
    for key in ("delete", "c-d"):
        add_edit(key)(lambda event: event.current_buffer.delete(_ahead(event.current_buffer)))
    for key in ("left", "c-b"):
        bindings.add(key)(lambda event: _move(event.current_buffer, -_behind(event.current_buffer)))
    for key in ("right", "c-f"):
        bindings.add(key)(lambda event: _move(event.current_buffer, _ahead(event.current_buffer)))
    for key in ("down", "c-n"):
        bindings.add(key)(lambda event: event.current_buffer.go_to_history(event.current_buffer.working_index + 1))
    bindings.add("c-t")(lambda event: _transpose(event.current_buffer))
    bindings.add("c-u")(lambda event: _kill(event, backward=True))
    bindings.add("c-k")(lambda event: _kill(event, backward=False))
    for key in ("enter", "c-j"):
        bindings.add("escape", key)(lambda event: event.current_buffer.insert_text("\n"))
    # A forward search that starts by mistake would swallow what is typed next.
    bindings.add("c-s", filter=~is_searching, eager=True)(lambda _: None)

    @add_edit(Keys.Any)
    def insert(event: KeyPressEvent) -> None:
        if unicodedata.category(event.data[:1] or "\0") != "Cc":
            event.current_buffer.insert_text(event.data)

    @bindings.add(Keys.BracketedPaste)
    def paste(event: KeyPressEvent) -> None:
        if len(event.data) > MAX_PASTE_CHARACTERS:
            too_long = f"the text has more than {MAX_PASTE_CHARACTERS:,} characters"
            notify(f"Nothing was pasted: {too_long}. Save it as a file, and /attach that.")
        else:
            event.current_buffer.insert_text(re.sub(r"\r\n?", "\n", event.data))

    _ignore_unknown_sequences(bindings)
    return bindings


def _ignore_unknown_sequences(bindings: KeyBindings) -> None:
    """The parser reports an escape sequence that it does not know as Esc and typed characters. Drop those."""
    is_in_sequence = False

    @bindings.add("escape", Keys.Any)
    def begin(event: KeyPressEvent) -> None:
        nonlocal is_in_sequence
        is_in_sequence = event.data in ("[", "O")
        if isinstance(event.key_sequence[-1].key, Keys):  # such as Ctrl-C after a stray Esc
            event.key_processor.feed(event.key_sequence[-1], first=True)

    @bindings.add(Keys.Any, filter=Condition(lambda: is_in_sequence), eager=True)
    def skip(event: KeyPressEvent) -> None:
        nonlocal is_in_sequence
        is_in_sequence = " " <= event.data <= "?"  # a parameter
        if isinstance(event.key_sequence[-1].key, Keys):
            event.key_processor.feed(event.key_sequence[-1], first=True)


def _behind(buffer: Buffer) -> int:
    """Return the number of code points in the grapheme before the cursor."""
    at = buffer.cursor_position
    graphemes = unicodedata.iter_graphemes(buffer.text[max(at - CODE_POINTS_PER_CELL, 0) : at])
    return len(str(["", *graphemes][-1]))


def _ahead(buffer: Buffer) -> int:
    """Return the number of code points in the grapheme after the cursor."""
    at = buffer.cursor_position
    return len(str(next(unicodedata.iter_graphemes(buffer.text[at : at + CODE_POINTS_PER_CELL]), "")))


def _delete_behind(buffer: Buffer) -> None:
    """Delete the last grapheme. Of one with several letters, as in Thai or Hindi, delete only the last letter."""
    at = buffer.cursor_position
    length = _behind(buffer)
    lengths = (count for count in range(1, length) if buffer.text[at - count].isalpha())
    buffer.delete_before_cursor(next(lengths, length))


def _move(buffer: Buffer, distance: int) -> None:
    buffer.cursor_position += distance


def _kill(event: KeyPressEvent, *, backward: bool) -> None:
    """Delete all text on one side of the cursor, and keep it for Ctrl-Y."""
    buffer = event.current_buffer
    if backward:
        killed = buffer.delete_before_cursor(buffer.cursor_position)
    else:
        killed = buffer.delete(len(buffer.text) - buffer.cursor_position)
    if killed:
        event.app.clipboard.set_text(killed)


def _transpose(buffer: Buffer) -> None:
    """Swap the graphemes around the cursor, or the last two."""
    if buffer.cursor_position:
        _move(buffer, _ahead(buffer))
        second = buffer.delete_before_cursor(_behind(buffer))
        first = buffer.delete_before_cursor(_behind(buffer))
        buffer.insert_text(second + first)
