"""The bot of a seed, which writes through the Python client and webhooks, and reads the chats' raw logs."""

import random
import time
from collections.abc import Mapping
from contextlib import suppress
from itertools import cycle, islice

import httpx2

from telegraft.dev.browser.model import Model
from telegraft.dev.browser.plan import BOT, WEBHOOK, WEBHOOK_CREATOR, Action, text_of
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.impl.chat.commands import Posted
from telegraft.impl.client.sync import SyncClient

PAGE = 250
ALERT_ATTEMPTS = 30
RETRY_DELAY_S = 0.3
RECENT_MESSAGES = 8
"""Half of the bot's replies and changes refer to one of this many newest messages, which are likely to be on screen."""


class Bot:
    def __init__(self, client: SyncClient, model: Model, urls: Mapping[int, str]) -> None:
        self.webhook_tokens: dict[str, str] = {}  # by chat
        self._urls = urls
        self._client = client
        self._model = model

    def read_log(self, chat: str) -> None:
        """Bring the model up to the end of a chat's log."""
        while True:
            page = self._client.read(self._model.chat_ids[chat], after=self._model.chat(chat).as_of, limit=PAGE)
            self._model.apply(chat, page.items)
            if self._model.chat(chat).as_of == page.as_of:
                return

    def perform(self, action: Action) -> str | None:
        """Perform an action and return its details, or None if it is impossible now."""
        if action.kind in ("send", "mention"):
            return self._send(action.chat, [text_of(action)])
        if action.kind == "alert":
            return self._alert(action)
        if action.kind == "burst":
            return self._send(action.chat, [f"line {number} of {action.choice}" for number in range(action.amount)])

        seq = self._choose_message(action)
        if seq is None:
            return None
        if action.kind == "churn":
            for step in range(action.amount):
                self._send_about(action._replace(kind="edit" if step % 4 else "react", choice=step), seq)
        else:
            self._send_about(action, seq)
        return f"message {seq} of {action.chat}"

    def _send(self, chat: str, texts: list[str]) -> str | None:
        if not texts:
            return None
        outcomes = self._client.send_many([(self._model.chat_ids[chat], text) for text in texts])
        posted = {}
        for text, outcome in zip(texts, outcomes, strict=True):
            if not isinstance(outcome, Posted):
                raise outcome
            posted[outcome.seq] = text

        for seq in sorted(posted):  # a retried message comes later
            self._model.record_text(BOT, chat, posted[seq])
        return f"messages {min(posted)} to {max(posted)} of {chat}"

    def _alert(self, action: Action) -> str | None:
        token = self.webhook_tokens.get(action.chat)
        if token is None:
            return None
        text = text_of(action)
        self._model.record_alert(WEBHOOK, WEBHOOK_CREATOR, action.chat, text)

        body = {"text": text.replace("@channel", "<!channel>")}
        headers = {"Idempotency-Key": f"alert-{action.choice}"}
        for url in islice(cycle(self._urls.values()), ALERT_ATTEMPTS):
            with suppress(httpx2.TransportError):
                if httpx2.post(f"{url}/v1/webhooks/{token}", json=body, headers=headers, trust_env=False).is_success:
                    return f"{text[:30]!r} in {action.chat}"
            time.sleep(RETRY_DELAY_S)
        raise NodeFailed(f"no node accepted an alert in {ALERT_ATTEMPTS} attempts")

    def _choose_message(self, action: Action) -> int | None:
        self.read_log(action.chat)
        messages = [one for one in self._model.chat(action.chat).messages if one.kind in ("text", "reply")]
        if action.kind not in ("reply", "react"):
            messages = [one for one in messages if one.author == self._client.user_id]
        seqs = [one.seq for one in messages if one.seq not in self._model.deleted[action.chat]]

        rng = random.Random(action.choice)
        if action.kind == "reply" and rng.random() < 0.5:  # the bot's bursts outnumber the messages of people
            by_others = {one.seq for one in messages if one.author != self._client.user_id}
            seqs = [seq for seq in seqs if seq in by_others] or seqs
        if rng.random() < 0.5:
            seqs = seqs[-RECENT_MESSAGES:]
        return rng.choice(seqs) if seqs else None

    def _send_about(self, action: Action, seq: int) -> None:
        chat_id = self._model.chat_ids[action.chat]
        text = text_of(action)
        self._model.record_about(BOT, action.chat, action.kind, seq, text)
        if action.kind == "delete":
            self._client.delete(chat_id, seq)
        else:
            send = {"reply": self._client.reply, "edit": self._client.edit, "react": self._client.react}[action.kind]
            send(chat_id, seq, text)
