"""A webhook posts as a bot, and its broadcasts and mentions notify."""

import pytest

from telegraft.impl.api.tests.in_memory_api import InMemoryApi
from telegraft.impl.chat.commands import SendAsBot, in_session
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone


class Team(InMemoryApi):
    """Ann, her chat, and her webhook "monitor"."""

    async def create(self):
        _, self.ann = await self.register("ann")
        self.chat_id = (await self.ask(self.ann, "POST", "/v1/chats", {"name": "alerts"})).json["chat_id"]
        self.chat = f"/v1/chats/{self.chat_id}"
        body = {"label": "monitor", "scope": "webhook", "chat_id": self.chat_id}
        self.webhook = (await self.ask(self.ann, "POST", "/v1/tokens", body)).json["token"]
        return self

    async def post(self, payload, headers=()):
        return (await self.ask("", "POST", f"/v1/webhooks/{self.webhook}", payload, headers)).status

    async def get(self, path):
        return (await self.ask(self.ann, "GET", path)).json

    async def messages(self):
        return (await self.get(f"{self.chat}/messages?after=1"))["items"]

    async def notifies(self, payload):
        assert await self.post(payload) == 200
        chat = await self.get(self.chat)
        await self.ask(self.ann, "PUT", f"{self.chat}/marker", {"read": chat["as_of"]})
        return chat["notifications"] > 0

    async def post_by_every_route(self):
        """Send three messages, with the same transaction ids at each call, and return the statuses."""
        batch = {"messages": [{"chat_id": self.chat_id, "txn_id": "c", "text": "up"}]}
        return [
            await self.post({"text": "up", "username": "ann", "bot": "ann"}, {"Idempotency-Key": "a"}),
            (await self.ask(self.webhook, "PUT", f"{self.chat}/messages/b", {"text": "up"})).status,
            (await self.ask(self.webhook, "POST", "/v1/messages", batch)).json["outcomes"][0]["status"],
        ]

    def refuse_bots(self, monkeypatch, reason):
        execute = self.service.execute

        async def refusing(command, **options):
            if isinstance(in_session(command)[1], SendAsBot):
                raise NotDone(reason, "not now")
            return await execute(command, **options)

        monkeypatch.setattr(self.service, "execute", refusing)


@pytest.fixture
async def team():
    return await Team().create()


async def test_webhook_token_posts_under_its_own_label_by_every_route(team):
    assert await team.post_by_every_route() == [200, 201, 201]
    assert [message["bot"] for message in await team.messages()] == ["monitor"] * 3
    assert (await team.get(team.chat))["unread"] == 3


async def test_webhook_does_not_post_as_its_creator_after_a_passing_failure(team, monkeypatch):
    team.refuse_bots(monkeypatch, reasons.OVERLOADED)
    assert await team.post({"text": "up"}) == 503
    assert await team.messages() == []


async def test_label_appears_wherever_the_message_does(team):
    await team.post({"text": "<@ann> down"})
    await team.ask(team.ann, "PUT", f"{team.chat}/messages/r", {"kind": "reply", "about": 2, "text": "on it"})
    in_chat = [f"{team.chat}/{path}" for path in ("messages", "messages?around=2", "timeline?seqs=2", "export")]
    quote = f"{team.chat}/timeline?seqs=3"
    for path in (*in_chat, quote, "/v1/users/me/mentions", "/v1/users/me/export", "/v1/search?text=down"):
        body = (await team.ask(team.ann, "GET", path)).body
        assert body.count(b'"bot":') == body.count(b'"bot":"monitor"') == 1, path


async def test_level_decides_which_messages_are_counted(team):
    await team.post({"text": "<!here> down"})
    await team.post({"text": "up"})
    for level, count, seq in (("all", 2, 3), ("none", 0, None), ("addressed", 1, 2)):
        assert (await team.ask(team.ann, "PUT", f"{team.chat}/notifications", {"notify": level})).json == {}
        chat = await team.get(team.chat)
        assert (chat["notify"], chat["muted"], chat["notifications"]) == (level, level == "none", count)
        assert (chat["last_notification"] and chat["last_notification"]["seq"]) == seq


def in_every_field(text):
    card = ("text", "pretext", "title", "author_name", "footer", "fallback")
    yield from ({key: text} for key in ("text", "content", "message"))
    yield from ({"attachments": [{key: text}]} for key in card)
    yield from ({"fields": [{key: text}]} for key in ("title", "value"))
    yield from ({"blocks": [{"type": kind, "text": text}]} for kind in ("mrkdwn", "markdown", "header", "TextBlock"))
    yield {"text": text, "mrkdwn": False}
    yield {"text": text, "blocks": [{"text": "here, the channel is down"}]}
    yield {"attachments": [{"title": text, "title_link": "http://a"}]}
    yield {"attachments": [{"text": "a", "title_link": "http://a", "fallback": f"{text}\nhttp://a"}]}


def rich_text(*elements, kind="rich_text_section"):
    return {"blocks": [{"type": "rich_text", "elements": [{"type": kind, "elements": elements}]}]}


HERE = {"type": "broadcast", "range": "here"}


@pytest.mark.long
async def test_broadcast_in_any_field_notifies_unless_it_is_code(team):
    for text in ("<!channel> down", "_@here_"):
        assert [payload for payload in in_every_field(text) if not await team.notifies(payload)] == []
    for text in ("`<!channel>`", "```\n@here <!here>\n```"):
        assert [payload for payload in in_every_field(text) if await team.notifies(payload)] == []


@pytest.mark.long
async def test_broadcast_or_mention_in_any_surroundings_notifies(team):
    surroundings = [
        *("*{}*", "_{}_", "~{}~", "a{}b", "é{}é", "a.{}.b", "-{}-a", "\\{}", "{0}{0}", "@bob{}@bob", "    {}"),
        *("http://a/{}", "<http://a>{}<http://a>", "www.a.test/({})", "a`b\n{}\nc`d", "```\n{}", "~~~~~~\n{}\n~~~~~~"),
        "*" * 7000 + " {}",
        "a" * 3975 + "{}" + "b" * 4000,
        "_{}_ " + "a" * 3988,
        "".join(f"<@u{number}> " for number in range(60)) + "{}",
    ]
    texts = [around.format(mention) for around in surroundings for mention in ("<!here|here>", "<@ann>")]
    texts += ["<!everyone>", "<!all>", "<!channel|@channel>", "@all", "@Channel:", "||@everyone||", "__@here__"]
    assert [text[:50] for text in texts if not await team.notifies({"text": text})] == []


@pytest.mark.long
async def test_broadcast_element_notifies_in_any_place_but_code(team):
    for text in ("a", "http://a/", "`"):
        assert await team.notifies(rich_text({"text": text}, HERE, {"text": text}))
    assert await team.notifies(rich_text({"elements": [HERE]}, kind="rich_text_list"))
    assert await team.notifies(rich_text({"elements": [HERE]}, kind="rich_text_quote"))
    assert await team.notifies(rich_text(HERE, kind="context"))
    assert await team.notifies(rich_text(*[{"text": "a"}] * 2100, HERE))
    assert not await team.notifies(rich_text(HERE, kind="rich_text_preformatted"))
    assert not await team.notifies(rich_text(HERE | {"style": {"code": True}}))


@pytest.mark.long
async def test_text_that_only_resembles_a_broadcast_notifies_nobody(team):
    texts = [
        *("&lt;!here&gt;", "ops@here.test", "@allison", "@all-hands", "@all_hands", "http://a/@here", "\\@here"),
        *("<!hereby>", "``a`b @here``", "log:\n\n    a @here"),
        *(f"{fence}\n" + "a line\n" * 700 + f"@here\n{fence}" for fence in ("```", "~~~")),
        "a " * 1980 + "`" + "b " * 30 + "@here`",
    ]
    assert [text[:50] for text in texts if await team.notifies({"text": text})] == []
    assert not await team.notifies({"text": "up", "channel": "@ann", "username": "<!here>"})


async def test_broadcast_is_repeated_above_the_text_only_if_its_place_hides_it(team):
    texts = {"*<!here>*: up": "**@here**: up", "a<!here>b": "a @here b", "_<!here>_": "@here\n\n_@here_"}
    for text in texts:
        await team.post({"text": text})
    assert [message["text"] for message in await team.messages()] == [*texts.values()]
