"""Defines and explains the limits of the HTTP API. A request that exceeds a limit gets an error that names it."""

BODY_MAX_BYTES = 64 * 1024
"""The size of a request body. A text of ``TEXT_MAX_CHARACTERS`` with every character escaped as a surrogate pair (12
bytes) takes 48,000 bytes; the rest is room for the JSON around it."""

BATCH_MAX_MESSAGES = 512
"""Messages per batch request. Encoding them blocks the leader's other writes for a few milliseconds."""

BATCH_MAX_BYTES = 128 * 1024
"""The body size of a batch request: 512 messages of 150 characters. The server buffers at most this plus one read per
connection, 192 MiB in total."""

BODY_TIMEOUT_S = 10.0
"""The time from the request's head to the last byte of its body, plus what its progress earns. A client that sends
single bytes to keep a connection busy is cut off."""

MIN_BYTES_PER_S = 1024
"""The slowest link that is served: a body or a response earns a second for this much progress."""

EARNED_MAX_S = 60.0
"""The most time that progress earns in advance, and so the longest silence of a transfer that began well."""

CHUNK_TIMEOUT_S = 60.0
"""The same for each 64 KiB of a file, and how long a transfer waits for its quota. Uploads may share a slow link."""

UPLOAD_BYTES_PER_S = 2 * 1024 * 1024
"""The upload rate per user, at the default ``user_writes_per_s`` and beside other users. It all enters the log."""

DOWNLOAD_BYTES_PER_S = 8 * 1024 * 1024
"""The download rate per user, likewise."""

FILE_BURST_S = 2.0
"""The burst size of those rates, in seconds' worth: a few screenshots never wait."""

TEXT_MAX_CHARACTERS = 4_000
"""The length of a message, in Unicode code points. Common chat services allow 2,000 to 10,000; a full page of messages
stays within megabytes."""

USERNAME_MAX_CHARACTERS = 64
"""The length of a username: it fits a column of a terminal client."""

USERNAME_PATTERN = r"^[a-z0-9][a-z0-9._-]*$"
"""Lower-case ASCII letters, digits, ``.``, ``_`` and ``-``, the first a letter or digit: no two usernames look alike,
and each can stand in a URL, a file name and a mention without quoting."""

PASSWORD_MIN_CHARACTERS = 10
"""In Unicode code points. There are no composition rules, because they make passwords worse."""

PASSWORD_MAX_CHARACTERS = 256
"""Enough for any passphrase or password manager. Passwords are never truncated."""

TYPED_PASSWORD_MAX_CHARACTERS = 4 * PASSWORD_MAX_CHARACTERS
"""The length of a password to verify. A keyboard may send one character as up to four code points."""

LABEL_MAX_CHARACTERS = 100
"""The length of a session's label: the name of a device, or of a program."""

TOKEN_LIFETIME_MAX_S = 10 * 365 * 24 * 60 * 60
"""The longest explicit lifetime of an API token. A token created without a lifetime never expires."""

JOIN_LINK_DEFAULT_S = 7 * 24 * 60 * 60
"""The default lifetime of a join link: enough for a colleague who is away for a few days."""

LOGIN_LIMIT_PER_ACCOUNT = (10, 6.0)
"""Login rate limit per account: a burst of 10, then one every 6 seconds, or 14,400 guesses a day."""

LOGIN_LIMIT_PER_ADDRESS = (50, 1.0)
"""Login and registration rate limit per address, which an office may share: a burst of 50, then one per second."""

WRITE_BURST_S = 10.0
"""The burst size of the per-user write rate limit, in seconds' worth of writes. A script may start with thousands."""

NAME_MAX_CHARACTERS = 64
"""The length of a display name, in Unicode code points: the same as a username."""

ABOUT_MAX_CHARACTERS = 200
"""The length of a user's profile text. A lookup of 250 users stays below half a megabyte."""

LINE_PATTERN = r"^[^\x00-\x1f\x7f\x85\u2028\u2029]*$"
"""A single line of text. A name with a line break could impersonate another user's message."""

CHAT_NAME_MAX_CHARACTERS = 200
"""The length of a chat's name, in Unicode code points: a line of text."""

CHAT_TOPIC_MAX_CHARACTERS = 1000
"""The length of a chat's topic: a paragraph."""

FILE_NAME_MAX_CHARACTERS = 4096
"""The length of a file's name before it is cleaned and shortened: that of the longest path."""

REACTION_MAX_CHARACTERS = 32
"""The length of a reaction, in Unicode code points: a short word, or an emoji, the longest of which has 10."""

PAGE_MAX_ITEMS = 250
"""Messages in one page. A page is built in memory, blocks the node's other requests while it is encoded, and must
fit one frame between nodes (8 MiB) when a follower passes it on: 250 texts of 4,000 four-byte characters are 4 MB."""

PAGE_DEFAULT_ITEMS = 100
"""The default page size: a screenful or two."""

CREDITS_MAX = 1_000_000
"""The most flow-control credits (messages) that a WebSocket client may grant at once."""

SYNC_WAIT_MAX_S = 30
"""The longest long-poll wait. Common proxies time out after 60 s."""

SEARCH_MAX_CHARACTERS = 200
"""The length of a search query."""

MARKDOWN_MAX_TEXTS = 100
"""Texts per request to parse Markdown: the default page of messages."""

REQUEST_ID_MAX_CHARACTERS = 128
"""The length of a client's ``X-Request-Id``, which every log line of the request has. A longer one is replaced."""

RETRY_AFTER_S = 1
"""The value of ``Retry-After`` with a 503: the usual upper bound of an election, in whole seconds."""

BODY_DRAIN_MAX_BYTES = 1024 * 1024
"""How much of an oversized body is read and discarded to reach the next request on its connection."""

BODY_LINGER_MAX_S = 30.0
"""How long a closing connection discards a body that keeps arriving. Many clients read a refusal only after they have
sent their whole file."""

MEMBERS_MAX = 32
"""Members of a cluster, including learners. Five to nine are common."""

ADDRESS_MAX_CHARACTERS = 300
"""The length of a host:port or a URL: a host name has at most 253 characters."""

ADDRESS_PATTERN = r"^[\x21-\x7e]*$"
"""Visible ASCII, because the leader's URL is sent in a header of every response."""

CHANGE_TIMEOUT_S = 10.0
"""The timeout for a membership change, which commits two entries, or for a leadership transfer to start."""

SNAPSHOT_TIMEOUT_S = 60.0
"""How long the snapshot for a backup may make no progress."""

GENERATED_ID_BYTES = 16
"""The size of server-generated request and transaction ids. 128 random bits make collisions negligible."""


def extended_deadline(deadline: float, now: float, moved_bytes: int) -> float:
    """Return the deadline of a transfer after it has advanced by ``moved_bytes``."""
    return min(deadline + moved_bytes / MIN_BYTES_PER_S, now + EARNED_MAX_S)
