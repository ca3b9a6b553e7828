"""Reads where a payload says that names must not notify.

Slack's senders say it of *typed* names such as ``@ann``, which they often only quote, while ``<@ann>`` and
``<!channel>`` still notify. They also escape those two forms where they quote them. Discord's senders list who may be
notified, in whatever form the text names them.
"""

import re
from typing import Any, Final

from telegraft.impl.chat.store.derived_tables.mentions import BROADCAST_NAMES

SUPPRESS_NOTIFICATIONS: Final = 1 << 12
"""A bit of Discord's ``flags``."""

_OFF: Final = (False, "0", "false", "False")  # which includes 0; a form has only strings
_ON: Final = (True, "1", "true", "True")
_MARKDOWN_KEYS: Final = frozenset({"content", "message", "body", "description"})

_ESCAPED: Final = r"""
      & (?:amp;){0,4} (?i:lt|\#0{0,4}60|\#x0{0,4}3c) ; [@!] [\w.^-]*+ (?:\|@[\w.-]*+)?
    | \\< [@!] [\w.^|@-]*+ (?=\\>)
"""
_BACKSLASHED: Final = r"| \\< [@!] [\w.^|@-]*+"  # in Slack's mrkdwn, a backslash escapes nothing
_TYPED: Final = r"| (?P<reference> <[@!][^<>\s|]++(?:\|[^<>]*+)?> ) | @[\w.-]*+"
_QUIET: Final = {
    (is_markdown, is_quoted): re.compile(_ESCAPED + _BACKSLASHED * is_markdown + _TYPED * is_quoted, re.VERBOSE)
    for is_markdown in (False, True)
    for is_quoted in (False, True)
}
"""What must not notify, by whether a text is Markdown and whether its typed names are turned off."""

_SIGN: Final = re.compile("[@!]")
_NAME: Final = re.compile(r"@([a-z0-9]+)")


class Silencing:
    """What one payload says."""

    def __init__(self, payload: dict[str, Any]) -> None:
        self.quoted_words: set[str] = set()
        """The first word of each name that was removed from ``meant``."""
        self._has_removed = False
        self.meant: dict[str, Any] = self._without_quiet_names(payload, "", is_quoted=False)
        """A copy of the payload in which the names that must not notify have ``#`` in place of their sign."""
        self._allowed = _allowed_mentions(payload)

    @property
    def says_nothing(self) -> bool:
        return not self._has_removed and self._allowed is None

    def allows(self, name: str) -> bool:
        """Return whether a name that is meant is also among Discord's ``allowed_mentions``."""
        if self._allowed is None:
            return True
        kinds, users = self._allowed
        if name in BROADCAST_NAMES:
            return "everyone" in kinds
        return "users" in kinds or name in users

    def _without_quiet_names(self, value: Any, key: str, *, is_quoted: bool) -> Any:
        if isinstance(value, str):
            if "@" not in value and "<!" not in value:
                return value
            return _QUIET[key in _MARKDOWN_KEYS, is_quoted].sub(self._without_sign, value)
        if isinstance(value, list):
            return [self._without_quiet_names(item, key, is_quoted=is_quoted) for item in value]
        if not isinstance(value, dict) or not value:
            return value

        is_quoted = is_quoted or _turns_names_off(value)
        return {name: self._without_quiet_names(item, name, is_quoted=is_quoted) for name, item in value.items()}

    def _without_sign(self, match: re.Match[str]) -> str:
        if match.lastgroup == "reference":
            return match[0]
        self._has_removed = True
        self.quoted_words.update(_NAME.findall(match[0].lower()))
        return _SIGN.sub("#", match[0])


def _turns_names_off(element: dict[str, Any]) -> bool:
    """Return whether a payload, an attachment or a text object of Slack has a setting against typed names."""
    link_names = _setting(element, "link_names", "linkNames", "LinkNames")
    if link_names in _OFF or _setting(element, "verbatim", "Verbatim") in _ON:
        return True
    return _setting(element, "parse", "Parse") == "none" and link_names not in _ON


def _allowed_mentions(payload: dict[str, Any]) -> tuple[set[str], set[str]] | None:
    """Return the kinds of mentions and the users that a payload for Discord allows, or None if it sets no limit."""
    flags = payload.get("flags")
    is_for_discord = any(key in payload for key in ("content", "embeds", "components"))
    if is_for_discord and isinstance(flags, int) and flags & SUPPRESS_NOTIFICATIONS:
        return set(), set()

    allowed = _setting(payload, "allowed_mentions", "allowedMentions", "AllowedMentions")
    if not isinstance(allowed, dict):
        return None
    return _strings(_setting(allowed, "parse", "Parse")), _strings(_setting(allowed, "users", "Users"))


def _setting(element: dict[str, Any], *spellings: str) -> Any:
    for key in spellings:
        if key in element:
            return element[key]
    return None


def _strings(items: Any) -> set[str]:
    return {str(item).lower() for item in items} if isinstance(items, list) else set()
