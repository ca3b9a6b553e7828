"""Sequential specification of the chat service: the behavior that clients may observe.

Start at ``service.apply``, which executes any command or query under today's rules:

    >>> from telegraft.spec.chat import CreateUser, service
    >>> state, reply = service.apply(service.initial(), CreateUser("t1", "ann"))
    >>> reply
    UserCreated(user_id=1, as_of=1)

It checks the session, and passes the request to one of six modules:

- ``chats``: users, chats, members, messages and retries. Its commands are in ``types``.
- ``account_rules.accounts``, with ``sessions``, ``administrators``, ``join_links``, ``push`` and ``erasure`` beside it.
  Their commands are in ``account_types``.
- ``user_views``, with ``timeline``, ``reactions``, ``unread`` and ``notifications``: what each user sees.
- ``bots``: the messages of webhooks.
- ``files``: uploads, and the files of messages. Its commands are in ``file_types``.
- ``directory``: the lists of users and open chats.

A new command is a type in its union, and a function with its ``case`` in one of these six.

``texts`` specifies mentions and search, and ``logins``, ``subscriptions`` and ``plugin`` the rest of the service.
``permissions`` states what users may rely on, for the model checker.

Two modules are no part of today's rules. ``old_rules`` replays the log entries of earlier releases.
``without_accounts`` applies a command to the chats alone, under the rules of any release.
"""

from telegraft.spec.chat.chats import *  # noqa: F403
from telegraft.spec.chat.old_rules import RULES_V6 as RULES_V6
from telegraft.spec.chat.old_rules import RULES_V7 as RULES_V7
from telegraft.spec.chat.old_rules import RULES_V10 as RULES_V10
from telegraft.spec.chat.old_rules import RULES_V11 as RULES_V11
