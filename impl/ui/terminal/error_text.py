"""Describes errors to the user, without the codes that are meant for programs."""

from telegraft.impl.client.errors import RequestRejected


def describe_error(error: Exception) -> str:
    if isinstance(error, RequestRejected):
        return error.detail or error.reply.reason
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error)
