"""The JSON bodies of requests and answers, all under one name. The API's description is made from their models.

Theory of operation
-------------------
Ids are 64-bit integers inside and decimal strings here: JavaScript's numbers stop being exact at 2^53. Requests forbid
fields that are not listed, so that a misspelt one is an error and not a silent default, and values of other types:
``false`` is not the node 0. ``sent_at`` is no stored column: it is the time inside the message's Snowflake id.
"""

from impl.api.schemas.fields import *  # noqa: F403
from impl.api.schemas.from_replies import *  # noqa: F403
from impl.api.schemas.requests import *  # noqa: F403
from impl.api.schemas.responses import *  # noqa: F403
