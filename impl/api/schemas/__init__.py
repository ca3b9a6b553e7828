"""Models of the JSON request and response bodies, from which the OpenAPI schemas are generated."""

from telegraft.impl.api.schemas.fields import *  # noqa: F403
from telegraft.impl.api.schemas.push import *  # noqa: F403
from telegraft.impl.api.schemas.requests import *  # noqa: F403
from telegraft.impl.api.schemas.response_builders import *  # noqa: F403
from telegraft.impl.api.schemas.responses import *  # noqa: F403
