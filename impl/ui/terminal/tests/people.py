"""Users at their terminals, for tests."""

from contextlib import asynccontextmanager

import trio

from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.tests.nodes import serving
from telegraft.impl.ui.terminal.controller import Controller
from telegraft.impl.ui.terminal.key_bindings import bind_keys
from telegraft.impl.ui.terminal.screen import Screen

KEYS = {
    "enter": "\r",
    "tab": "\t",
    "backspace": "\x7f",
    "page-up": "\x1b[5~",
    "page-down": "\x1b[6~",
    "ctrl-c": "\x03",
    "ctrl-d": "\x04",
    "ctrl-f": "\x06",
}


def plain(lines):
    return ["".join(text for _, text in line) for line in lines]


class Person:
    def __init__(self, client, name):
        self.changed = trio.Event()
        self.controller = Controller(client, name, lambda: self.changed.set())
        bind_keys(self.controller)
        self.height = 24

    def types(self, text):
        self.controller.line.feed(f"{text}\r".encode())

    def pastes(self, text):
        self.controller.line.feed(f"\x1b[200~{text}\x1b[201~".encode())

    def presses(self, key):
        self.controller.line.feed(KEYS[key].encode())

    def screen(self):
        lines, _ = Screen(80, self.height).draw(self.controller.view(), self.controller.scroll)
        self.controller.chats.on_drawn()
        return "\n".join(plain(lines))

    async def waits_until(self, condition):
        """Redraw after each change, until the condition holds for the screen."""
        with trio.move_on_after(20):
            while not condition(self.screen()):
                self.changed = trio.Event()
                await self.changed.wait()
            return
        raise AssertionError(f"the screen still shows:\n{self.screen()}")

    async def sees(self, text):
        await self.waits_until(lambda screen: text in screen)


@asynccontextmanager
async def bob_in_two_chats():
    """Yield Ann's client, Bob at his terminal, and the ids of his open chat (tea) and of another (milk)."""
    async with serving() as nodes, Client(nodes.urls) as client, trio.open_nursery() as people:
        service = nodes.service
        ann, bob = client.as_user(service.ann), Person(client.as_user(service.bob), "bob")
        milk = (await ann.create_chat("milk")).chat_id
        await service.do(commands.Join(service.bob, milk, "t"))
        bob.service = service
        bob.nodes = nodes
        people.start_soon(bob.controller.run, None)
        await bob.sees("bob joined")
        yield ann, bob, service.chat, milk
        people.cancel_scope.cancel()


async def shows_tabs(person, tabs):
    await person.waits_until(lambda screen: " ".join(screen.splitlines()[-2].split()) == tabs)
