"""The gallery of planted bugs: mistakes that Raft systems really made, and those that the demonstrations need.

Theory of operation
-------------------
A check that has never failed proves nothing. Each bug here is planted from outside, while a test or a process runs: the
product has no switch for it. A bug replaces attributes of classes or modules by what a function makes of the original::

    def send_at_once(self: Core, message: Message) -> None:
        self.effects.send.append(message)

    NOTHING_WAITS = Bug(
        "nothing-waits-for-the-disk",
        "Messages are sent before the state that they depend on is durable.",
        replaces=(Replacement(Core, "send_gated", lambda original: send_at_once),),
    )

    with planted(NOTHING_WAITS):
        ...

Wrap the original and change what goes in or comes out; never copy its text, or the next change of the product has to
change the gallery too. A bug that needs a copy is left to the mutation run, which changes single operators everywhere.
"""

from model_checks.mutants.injection import Bug, Replacement, planted

__all__ = ["Bug", "Replacement", "planted"]
