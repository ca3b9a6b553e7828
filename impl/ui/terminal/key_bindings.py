"""The keys that act on the chat: quit, switch chats, scroll and send."""

from prompt_toolkit.filters import Condition, is_searching
from prompt_toolkit.key_binding import KeyPressEvent

from telegraft.impl.ui.terminal.controller import Controller


def bind_keys(controller: Controller) -> None:
    """Add the keys to the controller's line editor, where they take precedence over the editing keys."""
    add = controller.line.bindings.add
    is_empty = Condition(lambda: not controller.line.text) & ~is_searching
    has_long_message = Condition(controller.has_long_message) & ~is_searching

    add("c-c")(lambda _: controller.has_ended.set())
    add("c-d", filter=is_empty)(lambda _: controller.has_ended.set())
    add("tab")(lambda _: controller.chats.show_next(1))
    add("s-tab")(lambda _: controller.chats.show_next(-1))
    add("pageup")(lambda _: controller.scroll.move(1))
    add("pagedown")(lambda _: controller.scroll.move(-1))
    add("c-f", filter=has_long_message)(lambda _: controller.enter(controller.line.submit()))

    @add("enter", filter=~is_searching)
    @add("c-j", filter=~is_searching)
    def send(_: KeyPressEvent) -> None:
        if excess := controller.excess_characters():
            remedy = "Ctrl-F sends it as a file" if controller.has_long_message() else "Shorten the text"
            controller.notify(f"Not sent: {excess:,} characters too many. {remedy}; Ctrl-U clears it.")
        else:
            controller.enter(controller.line.submit())
