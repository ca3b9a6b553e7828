"""Composes each message twice, in Slack's format and in Markdown, and checks how a webhook translates it."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple
from urllib.parse import urlencode

from harness.chat.replay.api_model import ANY
from harness.chat.replay.differences import contrast
from harness.randomness import deck
from harness.simulation.workloads.api.caller import Caller
from harness.simulation.workloads.api.markdown import WORDS

URL = "https://ci.test/7"
MAX_CHARACTERS = 4000
MAX_ELEMENTS = 1000
TRUNCATED = "\n[truncated]"


class Pair(NamedTuple):
    slack: Any
    markdown: str


def _listed(random: Random, separator: str, pairs: Sequence[Pair]) -> Pair:
    """Return the pairs as one list, in random order."""
    pairs = random.sample(pairs, len(pairs))
    return Pair([pair.slack for pair in pairs], separator.join(pair.markdown for pair in pairs if pair.markdown))


def _mrkdwn(random: Random) -> list[Pair]:
    word = random.choice(WORDS)
    same = (f"_{word}_", f"`*{word}* <@a>`", "2*3*4", f"<{URL}>", "<nil>", "<ftp://a|b>", "<!unknown>", f"\\*{word}*")
    return [
        *(Pair(text, text) for text in same),
        Pair(f"*{word} a* ~b~", f"**{word} a** ~~b~~"),
        Pair("a &lt;b&gt; &amp;amp; &copy;", "a <b> &amp; &copy;"),
        Pair(f"*<{URL}?a=(b c)|{word}>*", f"**[{word}]({URL}?a=%28b%20c%29)**"),
        Pair(f"{word}!<{URL}|log>", f"{word}! [log]({URL})"),
        Pair(f"<{URL}|a]>", f"a] <{URL}>"),
        Pair("<@ann> <@U1|bob> <#C1|#ops>", "@ann @bob #ops"),
        Pair(f"<!here> <!date^1|{word}>", f"@here {word}"),
        Pair(f"log:```*{word}*``` end", f"log:\n```\n*{word}*\n```\nend"),
    ]


def _sentence(random: Random, count: int = 2) -> Pair:
    words = _listed(random, " ", random.sample(_mrkdwn(random), count))
    return Pair(" ".join(words.slack), words.markdown)


def _plain(random: Random) -> Pair:
    marked = "{0}{1}{0}".format(random.choice(("*", "_", "~~")), random.choice(WORDS))
    return Pair(f"a {marked} &amp; b", f"a \\{marked} & b")


def _rich_text(random: Random) -> Pair:
    word = random.choice(WORDS)
    styles = {"bold": "**", "italic": "_", "strike": "~~", "code": "`"}
    spans = [
        *(Pair({"text": word, "style": {name: True}}, mark + word + mark) for name, mark in styles.items()),
        Pair({"text": " a a ", "style": {"bold": True, "italic": False}}, " **a a** "),
        Pair({"text": "/var/", "style": {"bold": True}}, "/var/"),
        Pair({"text": "a`b", "style": {"code": True}}, "a`b"),
        Pair({"text": "", "style": {"code": True}}, ""),
        Pair({"text": "*a*", "style": "bold"}, "\\*a*"),
        Pair({"type": "link", "text": word, "url": URL}, f"[{word}]({URL})"),
        Pair({"type": "emoji", "name": "tea"}, ":tea:"),
        Pair({"type": "user", "user_id": "ann"}, "@ann"),
        Pair(None, ""),
    ]
    return _listed(random, "", spans)


def _blocks(random: Random) -> Iterator[Pair]:
    word = random.choice(WORDS)
    sentence = _sentence(random)
    plain = _plain(random)
    text = {"type": "mrkdwn", "text": sentence.slack}
    label = {"type": "plain_text", "text": word}
    yield Pair({"type": "header", "text": label}, f"**{word}**")
    yield Pair({"type": "section", "text": text, "fields": [label, 7]}, f"{sentence.markdown}\n{word}\n7")
    yield Pair({"type": "of_the_future", "description": plain.slack}, plain.markdown)
    yield Pair({"type": "markdown", "text": "*a* &amp;"}, "*a* &amp;")
    yield Pair({"type": "mrkdwn", "text": "a```b``````c```"}, "a\n```\nb\n```\n```\nc\n```")
    yield Pair({"type": "divider"}, "")
    yield Pair({"type": "image", "alt_text": f" {word} ", "image_url": URL}, f"[{word}]({URL})")
    yield Pair({"type": "image", "image_url": "ftp://a"}, "ftp://a")
    for url, link in ((URL, f"[{word}]({URL})"), ("ftp://a", f"{word} (ftp://a)")):
        yield Pair({"type": "actions", "elements": [{"type": "button", "text": label, "url": url}]}, link)

    spans = _rich_text(random)
    yield Pair({"elements": [{"type": "rich_text_section", "elements": spans.slack}]}, spans.markdown)
    yield Pair({"type": "rich_text_quote", "elements": [{"text": f"{word}\nb\n"}]}, f"> {word}\n> b")
    code = [{"text": "```*a* "}, {"url": URL}]
    yield Pair({"type": "rich_text_preformatted", "elements": code}, f"````\n```*a* {URL}\n````")
    items = {"type": "rich_text_list", "elements": [{"elements": [{"text": word}]}] * 2}
    yield Pair(items, f"- {word}\n- {word}")
    for offset, first in ((None, 1), (1, 2), (-3, 1), (MAX_ELEMENTS, 1)):
        yield Pair(items | {"style": "ordered", "offset": offset}, f"{first}. {word}\n{first + 1}. {word}")


def _attachment(random: Random, share: float) -> Pair:
    """Return an attachment with about this share of the possible parts."""
    pretext, text, footer = [_sentence(random) for _ in range(3)]
    block = next(_blocks(random))
    fields = [{"title": "Free", "value": 0}, None, {"title": "Log", "value": "*a*\nb"}]
    head = [
        Pair({"pretext": pretext.slack}, pretext.markdown),
        Pair({"author_name": "CI", "author_link": URL}, f"[CI]({URL})"),
    ]
    main = [
        Pair({"title": "Disk", "title_link": URL}, f"**[Disk]({URL})**"),
        Pair({"text": text.slack}, text.markdown),
        Pair({"fields": fields}, "**Free**: 0\n**Log**:\n**a**\nb"),
        Pair({"blocks": [block.slack]}, block.markdown),
    ]
    foot = [
        Pair({"image_url": URL}, f"<{URL}>"),
        Pair({"actions": [{"text": "Mute", "url": URL}]}, f"[Mute]({URL})"),
        Pair({"footer": footer.slack}, footer.markdown),
    ]

    head, main, foot = [[part for part in parts if random.random() < share] for parts in (head, main, foot)]
    parts = head + (main or [Pair({}, "**fallback**")]) + foot
    slack = {key: value for part in parts for key, value in part.slack.items()}
    return Pair(slack | {"fallback": "*fallback*", "color": "good"}, "\n".join(part.markdown for part in parts))


def _messages(random: Random) -> Iterator[Pair]:
    sentence = _sentence(random, len(_mrkdwn(random)))
    plain = _plain(random)
    blocks = _listed(random, "\n", list(_blocks(random)))
    attachments = _listed(random, "\n\n", [_attachment(random, share) for share in (0.0, 0.5, 1.0)])
    yield Pair({"text": sentence.slack, "channel": "#a", "blocks": [{"type": "divider"}]}, sentence.markdown)
    yield Pair({"text": plain.slack, "mrkdwn": False}, plain.markdown)
    yield Pair({"text": "unused", "blocks": blocks.slack}, blocks.markdown)
    yield Pair({"text": "a&payload=b", "attachments": attachments.slack}, f"a&payload=b\n\n{attachments.markdown}")
    yield Pair({"text": "*a* " * 40}, "**a** " * 40)


def _messages_at_limits(random: Random) -> Iterator[Pair]:
    room = MAX_CHARACTERS - len(TRUNCATED)
    yield Pair({"text": "a" * MAX_CHARACTERS}, "a" * MAX_CHARACTERS)
    yield Pair({"text": "a " + "a" * MAX_CHARACTERS}, "a " + "a" * (room - 2) + TRUNCATED)
    for length in (room, room + 1):  # the second word ends at the cut, or just after it
        first = "a" * (room - random.randint(5, 500))
        two = f"{first} ".ljust(length, "b")
        yield Pair({"text": f"{two}\n{'c' * 20}"}, (two if length == room else first) + TRUNCATED)

    yield Pair({"text": "&amp;" * 2000}, "&" * 2000)
    yield Pair({"blocks": ["a", *[" " * MAX_CHARACTERS] * 3, "b"]}, "a" + TRUNCATED)
    for count, ending in ((MAX_ELEMENTS, "\nb"), (MAX_ELEMENTS + 1, TRUNCATED)):
        yield Pair({"blocks": ["a", *[[]] * (count - 2), "b"]}, "a" + ending)
    for depth, ending in ((7, "\nb"), (8, TRUNCATED)):
        nested: Any = "b"
        for level in range(depth):
            nested = [nested] if level % 2 else {"text": nested}
        yield Pair({"blocks": ["a", nested]}, "a" + ending)


def _encodings(payload: Any) -> list[bytes]:
    """Return a payload as JSON, as a form, and with the flaws of JSON that a script has pasted together."""
    text = json.dumps(payload)
    pasted = ' {"icon": "\\ud83c", "icon": "\\ud83c\n", ' + text[1:]
    return [text.encode(), urlencode({"a": "b", "payload": text}).encode(), pasted.encode()]


async def post_to_webhooks(caller: Caller) -> None:
    random = caller.random
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    target = f"/v1/webhooks/{(await caller.new_token(user, 'webhook', chat_id=str(chat_id))).token}"
    encodings = deck(random, range(3))

    pairs = [Pair(body, pair.markdown) for pair in _messages(random) for body in _encodings(pair.slack)]
    pairs += [Pair(_encodings(pair.slack)[next(encodings)], pair.markdown) for pair in _messages_at_limits(random)]
    pairs.append(Pair(b'{"text": "a"}'.ljust(128 * 1024), "a"))
    for body, markdown in pairs:
        response = await caller.expect(caller.write(None, "POST", target, body).extended(meaning={"text": ANY}), "")
        caller.require(response.text == "ok", "webhook", f"a webhook responds with {response.text!r}")
        stored = caller.chat(chat_id).messages[-1].text
        if stored != markdown:
            difference, _ = contrast(stored.split("\n"), markdown.split("\n"))
            caller.require(False, "webhook", f"the lines that a webhook stores for {body[:80]!r} have {difference}")

    for body, problem, hint in (
        (b'{"text": " ", "blocks": [{}]}', "invalid-request", "empty"),
        (b'{"text": 1}', "invalid-request", "text"),
        (b"payload=%7B", "malformed-json", "not JSON"),
        (b"text=a", "malformed-json", "not JSON"),
    ):
        await caller.expect(caller.write(None, "POST", target, body), problem, hint)
    for ending in ("/members/me", ""):
        await caller.send(caller.write(user, "DELETE", f"/v1/chats/{chat_id}{ending}"))
        await caller.send(caller.write(None, "POST", target, {"text": "a"}))
