"""Calls every route of chats and accounts: with and without the right to, repeatedly, and page by page.

The actions only arrange for each call to matter. The specification says what it must return.
"""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime

from telegraft.harness.chat.workloads.client_calls import PASSWORD
from telegraft.harness.randomness import deck
from telegraft.harness.simulation.chat.workloads.api.caller import Caller, Draft, User, handshake
from telegraft.harness.simulation.cluster.machines import START_MS
from telegraft.impl.client.credentials import session_of
from telegraft.impl.http.header_formats import ID_MAX, TXN_HEADER, token_of

PUBLIC_PATHS = (
    *("/v1/status", "/v1/registration", "/v1/cluster/health", "/v1/openapi.json"),
    *("/metrics", "/livez", "/readyz", "/openapi.json"),
)
TEXTS = ("a", 'say "tea"', "C:\\tea\\", "Tee ☕ \U0001f375", "two\nlines\t", "[] {} %s")
HIDDEN = "\x00\x1b\x9b\u00ad\u200b\u202e\u2066\ufeff"
"""Characters that are removed from names, topics and reactions."""
VISIBLE = ("tea", "caf\u00e9", "\U0001f469\u200d\U0001f4bb", "\u0645\u06cc\u200c\u062e", "1\ufe0f\u20e3")


async def _walk(caller: Caller, draft: Draft, cursor: str = "after") -> None:
    """Read a list whole, in a page that it just fills, and in small pages, at every consistency."""
    whole = await caller.succeed(draft)
    length = len(whole.get("items", whole.get("moderators", ())))
    await caller.succeed(draft.with_query(limit=max(length, 1)))

    has_levels = not draft.target.startswith(("/v1/sessions", "/v1/search"))
    page = draft
    for limit, level in zip((1, 2), caller.random.sample(("stale", "lease"), 2), strict=True):
        page = page.with_query(limit=limit)
        answer = await caller.succeed(page.with_query(consistency=level) if has_levels else page)
        if not answer["next"]:
            return
        page = draft.with_query(**{cursor: answer["next"]})
    await caller.succeed(page)


async def read_lists(caller: Caller) -> None:
    """Give every list several items, and read it."""
    owner = await caller.new_user(logs_in=True)
    members = [await caller.new_user() for _ in range(3)]
    reader = members[0]
    chat_id = await caller.new_chat(owner, *members)
    main = f"/v1/chats/{chat_id}"
    inviting = [f"/v1/chats/{await caller.new_chat(owner, private=True)}" for _ in range(2)]
    inviting.append(f"/v1/chats/{await caller.new_chat(owner)}")
    banning = f"/v1/chats/{await caller.new_chat(owner)}"
    seq = (await caller.succeed(caller.message(owner, chat_id, f"kettle, @{reader.name}")))["seq"]

    for member, other in zip(members, inviting, strict=True):
        for draft in (
            caller.write(owner, "PUT", f"{main}/members/{member.user_id}/role", {"role": "moderator"}),
            caller.write(owner, "PUT", f"{inviting[0]}/invitations/{member.user_id}"),
            caller.write(owner, "PUT", f"{other}/invitations/{reader.user_id}"),
            caller.write(owner, "PUT", f"{banning}/bans/{member.user_id}"),
            caller.message(member, chat_id, "+", kind="react", about=seq),
            caller.message(owner, chat_id, f"@{reader.name} kettle", kind="reply", about=seq),
        ):
            await caller.succeed(draft)
    await caller.succeed(caller.write(owner, "PUT", f"{main}/topic", {"topic": "tea"}))
    await caller.succeed(caller.write(owner, "PUT", f"/v1/users/{reader.user_id}/chat"))
    await caller.succeed(Draft(reader, "PUT", "/v1/users/me/profile", {"name": "Ann", "about": "tea"}))
    await caller.new_token(owner, "read", lasts_s=caller.random.randint(1000, 9000))
    await caller.new_token(owner, "post", chat_id=str(chat_id))

    of_chat = [f"{main}/{name}" for name in ("members", "roles", "messages", f"timeline/{seq}/reactions")]
    of_others = [f"{inviting[0]}/invitations", f"{banning}/bans"]
    for target in (*of_chat, "/v1/users/me/invitations", "/v1/directory/chats", "/v1/directory/users"):
        await _walk(caller, Draft(reader, "GET", target))
    for target in (
        *of_others,
        "/v1/sessions",
        "/v1/users/me/chats",
        f"/v1/directory/users?prefix={owner.name[0].upper()}",
    ):
        await _walk(caller, Draft(owner, "GET", target))
    for target in ("/v1/users/me/mentions", "/v1/search?text=KETTLE"):
        await _walk(caller, Draft(reader, "GET", target), "before")

    users = [
        f"/v1/users{rest}" for rest in ("/me", f"/{owner.user_id}", "/1", f"?ids={owner.user_id},1,{reader.user_id}")
    ]
    for target in (main, f"{main}/timeline", *users, f"/v1/users?username={reader.name}", "/v1/users/me/chats"):
        await caller.send(Draft(reader, "GET", target).with_query(consistency=caller.random.choice(("stale", "lease"))))
    for target in (main, *of_chat, *of_others, f"{main}/timeline", f"{main}/export"):
        await caller.send(Draft(reader, "GET", target.replace(main, banning)))
    for user in (reader, owner):
        await caller.send(Draft(user, "GET", "/v1/users/me/export"))
    await caller.send(Draft(None, "GET", f"/v1/users?username={reader.name}"))


async def read_long_chat(caller: Caller) -> None:
    """Read a chat of more than a page, from both ends and the middle."""
    random = caller.random
    owner = await caller.new_user()
    member = await caller.new_user()
    chat_id = await caller.new_chat(owner)
    path = f"/v1/chats/{chat_id}"
    await caller.succeed(caller.batch(owner, chat_id, [*random.choices(TEXTS[:2], k=random.randint(101, 104))]))
    await caller.succeed(caller.write(member, "PUT", f"{path}/members/me"))
    last = (await caller.succeed(caller.message(member, chat_id, "tea " * 600)))["seq"]

    for view in ("messages", "timeline"):
        draft = Draft(member, "GET", f"{path}/{view}")
        await caller.succeed(draft)
        for direction in ("after", "before", "around"):
            for seq in (1, random.randint(2, 4), last, last + random.randint(1, 2), ID_MAX):
                await caller.succeed(draft.with_query(**{direction: seq}, limit=random.randint(2, 3)))
            await caller.succeed(draft.with_query(**{direction: last - 3}, limit=1, consistency="lease"))

    since = caller.chat(chat_id).messages[-2].message_id
    targets = (f"{path}/timeline?seqs=2,{last},{last + 1}", f"{path}/messages?after={last - 2}&limit=250")
    for target in (*targets, f"{path}/export", "/v1/users/me/export", "/v1/sync?since=0", f"/v1/sync?since={since}"):
        await caller.expect(Draft(owner, "GET", target), "")


async def send_messages(caller: Caller) -> None:
    """Send texts that need escaping or mention users, alone and in batches, and read them conditionally."""
    members = (await caller.new_user(), await caller.new_user(logs_in=True))
    chat_id = await caller.new_chat(*members)
    users = deck(caller.random, members)
    for text in (*TEXTS, "@a " * caller.random.randint(90, 400), f"`@{members[0].name}` @{members[1].name}"):
        await caller.send(caller.message(next(users), chat_id, text))
        await caller.send(caller.batch(next(users), chat_id, ["a", text]))
    for other in (1, ID_MAX):
        await caller.send(caller.batch(next(users), other, ["a"]))

    read = Draft(next(users), "GET", f"/v1/chats/{chat_id}/messages?limit=2")
    for tag in ((await caller.send(read)).headers.get("ETag", "*"), '"other"'):
        await caller.send(read.with_headers(("If-None-Match", tag)))
    await caller.expect(Draft(next(users), "POST", "/v1/markdown", {"texts": TEXTS}), "")


async def open_streams(caller: Caller) -> None:
    """Subscribe in every way, with and without the right to."""
    user = await caller.new_user(logs_in=True)
    chat_id = await caller.new_chat(user)
    program = await caller.new_token(user, "read", chat_id=str(chat_id))
    for draft in (handshake(user), Draft(user, "GET", "/v1/events"), Draft(user, "GET", "/v1/sync")):
        await caller.expect(replace(draft, user=None), "unauthenticated")
        await caller.expect(draft.with_query(chat=1), "not-a-member")
        await caller.expect(replace(draft, user=program), "out-of-scope")
        await caller.expect(replace(draft, user=program).with_query(chat=chat_id), "")
    await caller.expect(handshake(program, "/v1/socket?since=0&invitations=true"), "out-of-scope")

    async with caller.listening(replace(caller.subscription(user, "events"), only_chat=chat_id)):
        await caller.succeed(Draft(user, "DELETE", f"/v1/chats/{chat_id}"))


async def call_without_login(caller: Caller) -> None:
    """Call public routes with a token that is not valid, and a webhook until it has lost its chat."""
    user = await caller.new_user(logs_in=True)
    impostor = user._replace(token=token_of(session_of(user.token), "a" * 43))
    await caller.expect(Draft(impostor, "GET", "/v1/users/me"), "unauthenticated")
    for path in PUBLIC_PATHS:
        response = await caller.attempt(Draft(impostor, "GET", path))
        caller.require(response.status_code not in (401, 403, 404), "valid-request", f"{path} is not public")

    chat_id = await caller.new_chat(user)
    webhook = await caller.new_token(user, "webhook", chat_id=str(chat_id))
    for deleted in ("/muted", "/members/me", ""):
        await caller.send(caller.write(user, "DELETE", f"/v1/chats/{chat_id}{deleted}"))
        await caller.send(caller.write(None, "POST", f"/v1/webhooks/{webhook.token}", {"text": "tea"}))


def _life_of_chat(caller: Caller, chat_id: int, owner: User, guest: User) -> Iterator[Draft]:
    """Yield every write on a chat, in an order in which each takes effect."""
    path = f"/v1/chats/{chat_id}"
    write = caller.write
    yield write(owner, "PUT", f"{path}/name", {"name": "b"})
    yield write(owner, "PUT", f"{path}/topic", {"topic": "tea"})
    yield write(owner, "PUT", f"{path}/private")

    invitation = f"{path}/invitations/{guest.user_id}"
    yield write(owner, "PUT", f"{path}/bans/{guest.user_id}")
    yield write(guest, "PUT", f"{path}/members/me")
    yield write(owner, "PUT", invitation)
    yield write(owner, "DELETE", f"{path}/bans/{guest.user_id}")
    for answer in ((owner, "DELETE", invitation), (guest, "DELETE", f"/v1/users/me/invitations/{chat_id}")):
        yield write(owner, "PUT", invitation)
        yield write(*answer)
    yield write(owner, "PUT", invitation)
    yield write(guest, "PUT", f"{path}/members/me")

    for route in ("messages", "messages-by-seq"):
        yield caller.message(guest, chat_id)
        seq = caller.chat(chat_id).as_of
        yield caller.message(guest, chat_id, "more tea", kind="edit", about=seq)
        yield write(owner, "DELETE", f"{path}/{route}/{seq}")
    yield Draft(guest, "PUT", f"{path}/marker", {"read": caller.chat(chat_id).as_of})
    yield Draft(guest, "PUT", f"{path}/muted")
    yield Draft(guest, "DELETE", f"{path}/muted")
    yield Draft(guest, "PUT", f"{path}/typing")

    yield write(owner, "PUT", f"{path}/members/{guest.user_id}/role", {"role": "moderator"})
    yield write(guest, "DELETE", f"{path}/members/me")
    yield write(owner, "DELETE", f"{path}/members/{guest.user_id}")
    yield Draft(guest, "DELETE", "/v1/users/me/messages")
    yield Draft(owner, "DELETE", path)


async def change_chat(caller: Caller) -> None:
    """Make each write as a stranger, then as the right user, and sometimes again under the same or another id."""
    owner, guest, stranger = [await caller.new_user() for _ in range(3)]
    chat_id = await caller.new_chat(owner)
    repeats = deck(caller.random, ("", "", "retry", "new id", "no id"))
    for draft in _life_of_chat(caller, chat_id, owner, guest):
        await caller.send(replace(draft, user=stranger))
        await caller.send(draft)
        match next(repeats):
            case "retry":
                await caller.send(draft)
            case "new id":
                await caller.send(replace(draft, headers=((TXN_HEADER, caller.new_name()),)))
            case "no id":
                await caller.send(replace(draft, headers=()))

    for user, other in ((owner, guest), (guest, owner)):
        direct = await caller.succeed(Draft(user, "PUT", f"/v1/users/{other.user_id}/chat"))
    await caller.send(Draft(owner, "DELETE", f"/v1/chats/{direct['chat_id']}/members/me"))
    await caller.send(Draft(owner, "GET", f"/v1/chats/{direct['chat_id']}/roles"))

    unnamed = [await caller.succeed(Draft(owner, "POST", "/v1/chats", {"name": "a"})) for _ in range(2)]
    caller.require(unnamed[0] != unnamed[1], "write-response", "two writes without a transaction id count as one")


async def send_untidy_texts(caller: Caller) -> None:
    """Send names, topics and reactions with characters that must not be stored (``docs/chat/text.md``)."""
    random = caller.random
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    seq = (await caller.succeed(caller.message(user, chat_id, f"as{HIDDEN}sent")))["seq"]
    visible = deck(random, VISIBLE)

    async def send(draft: Draft, key: str, typed: str, stored: str) -> None:
        await caller.succeed(
            replace(draft, body=draft.body | {key: typed}).extended(meaning=draft.body | {key: stored})
        )

    for key, method, target, line_break, nothing in (
        ("name", "POST", "/v1/chats", " ", "\ufffd"),
        ("name", "PUT", f"/v1/chats/{chat_id}/name", " ", "\ufffd"),
        ("topic", "PUT", f"/v1/chats/{chat_id}/topic", "\n", ""),
        ("label", "POST", "/v1/tokens", " ", "\ufffd"),
    ):
        word = next(visible)
        typed = f"{random.choice(HIDDEN)}{word}\na\u200db"
        await send(caller.write(user, method, target, {}), key, typed, f"{word}{line_break}ab")
        await send(caller.write(user, method, target, {}), key, random.choice(HIDDEN), nothing)
    for key in ("name", "about"):
        await send(Draft(user, "PUT", "/v1/users/me/profile", {}), key, "A\u202enn", "Ann")
    for typed, stored in ((" e\u0301\u200b ", "\u00e9"), ("\x1b", "\ufffd"), ("a" * 32 + " ", "a" * 32)):
        await send(caller.message(user, chat_id, kind="react", about=seq), "text", typed, stored)
    await caller.succeed(Draft(user, "GET", f"/v1/chats/{chat_id}/timeline"))


async def use_tokens(caller: Caller) -> None:
    """Use a token of every scope for every kind of request, and again after it has been revoked."""
    user = await caller.new_user(logs_in=True)
    chat_id = await caller.new_chat(user)
    path = f"/v1/chats/{chat_id}"
    await caller.send(Draft(user, "POST", "/v1/state-machine/queries", {"query": 1}))
    revocations = deck(caller.random, ("one", "others"))
    for scope in ("read", "post", "write", "webhook"):
        only_chat = str(chat_id) if scope == "webhook" or caller.random.randrange(2) else None
        program = await caller.new_token(user, scope, chat_id=only_chat)
        frequent = (
            Draft(program, "GET", f"{path}/messages?consistency=stale"),
            caller.message(program, chat_id),
            caller.batch(program, chat_id, ["a"]),
            Draft(program, "GET", "/v1/search?text=tea"),
            caller.write(None, "POST", f"/v1/webhooks/{program.token}", {"text": "tea"}),
        )
        others = (Draft(program, "GET", "/v1/users/me/export"), Draft(program, "DELETE", "/v1/sessions"))
        for draft in (*frequent, *others, Draft(program, "GET", "/v1/cluster")):
            await caller.send(draft)

        which = f"/{session_of(program.token)}" if next(revocations) == "one" else ""
        await caller.succeed(Draft(user, "DELETE", f"/v1/sessions{which}"))
        for draft in frequent:
            await caller.send(draft)
        await caller.expect(Draft(program, "POST", "/v1/markdown", {"texts": ["a"]}), "unauthenticated")


async def manage_accounts(caller: Caller) -> None:
    """Make each change to an account as a stranger, and then as its owner or the administrator."""
    administrator = await caller.administrator()
    user, stranger = [await caller.new_user(logs_in=True) for _ in range(2)]
    password = "kettle of the owner"
    for old in (password, PASSWORD):
        await caller.send(Draft(user, "PUT", "/v1/users/me/password", {"old": old, "new": password}))
    await caller.send(Draft(None, "POST", "/v1/sessions", {"username": user.name, "password": PASSWORD}))
    user = await caller.log_in(user.name, password)

    program = await caller.new_token(user, "write")
    claim = Draft(user, "POST", "/v1/administrators", {"claim": "a guess"})
    await caller.send(claim)
    for draft in (claim, Draft(user, "PUT", "/v1/users/me/closed", {"password": password})):
        await caller.expect(replace(draft, user=program), "out-of-scope")

    if administrator is not None:
        await caller.expect(caller.write(None, "POST", "/v1/users", {"username": "a"}), "unauthenticated")
        await _administer(caller, administrator, user, stranger)
    for old in (password, PASSWORD):
        await caller.send(Draft(stranger, "PUT", "/v1/users/me/closed", {"password": old}))


async def _administer(caller: Caller, administrator: User, user: User, stranger: User) -> None:
    async def change(method: str, target: str, body: object = None) -> dict[str, str]:
        await caller.send(Draft(stranger, method, target, body))
        return dict(await caller.succeed(Draft(administrator, method, target, body)))

    for method in ("PUT", "DELETE"):
        await change(method, f"/v1/administrators/{user.user_id}")
        await _walk(caller, Draft(user, "GET", "/v1/administrators"))
        await caller.send(Draft(user, "GET", "/v1/users/me"))
        await caller.send(Draft(user, "GET", "/v1/cluster"))
        await change(method, "/v1/registration/closed")
        await caller.send(Draft(None, "GET", "/v1/registration"))
        await caller.send(caller.write(None, "POST", "/v1/users", {"username": user.name, "password": PASSWORD}))

    path = f"/v1/users/{user.user_id}"
    issued = await change("POST", f"{path}/password-reset")
    lifetime_s = datetime.fromisoformat(issued["expires_at"]).timestamp() - START_MS / 1000 - caller.cluster.clock.now
    if not any(machine.had_wrong_clock for machine in caller.cluster.machines.values()):
        caller.require(round(lifetime_s / 3600) == 24, "write-response", f"a reset code lasts {lifetime_s:.0f} s")
    body = {"username": user.name, "code": f" {issued['code']}\n", "password": PASSWORD}
    for _ in range(2):
        await caller.send(Draft(None, "POST", "/v1/password-resets", body))

    password = "kettle of the administrator"
    await change("PUT", f"{path}/password", {"new": password})
    await caller.log_in(user.name, password)
    await change("DELETE", f"{path}/messages")
    await change("PUT", f"{path}/closed")
