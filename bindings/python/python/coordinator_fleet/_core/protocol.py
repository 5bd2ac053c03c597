"""Converts requests and errors to and from the bridge's JSON."""

import json
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Literal

from .._native import Bridge, BridgeError
from .errors import Closed, CoordinatorError, Forked, Invalid, LeaseLost, Timeout, Unavailable

Fields = dict[str, Any]
Voters = Iterable[str] | Literal["live", "urgent"]

if TYPE_CHECKING:
    from datetime import timedelta

    Duration = float | timedelta
else:
    Duration = float  # `datetime` is slow to import.

CLOSED: Fields = {"kind": "closed", "message": "the node is closed"}

_ERRORS: dict[str, type[CoordinatorError]] = {
    "invalid": Invalid,
    "unavailable": Unavailable,
    "timeout": Timeout,
    "closed": Closed,
    "canceled": Closed,
    "forked": Forked,
}

_OPTION_NAMES = {
    "`Start::After`": "`after`",
    "`Start::Oldest`": "`oldest`",
    "use `Start::Now`": "omit it",
    ", or use `MemoryStore::connect_durable`": "",
}


def _convert_setting(value: object) -> object:
    from datetime import timedelta, timezone, tzinfo

    if isinstance(value, timedelta):
        return value.total_seconds()
    if value is timezone.utc:
        return "UTC"
    if isinstance(value, tzinfo) and (name := getattr(value, "key", getattr(value, "zone", None))):
        return name
    raise TypeError


to_json = json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode
_to_request = json.JSONEncoder(
    allow_nan=False, separators=(",", ":"), default=_convert_setting
).encode
_parse_prefix = json.JSONDecoder().raw_decode


def encode(name: str, /, **fields: object) -> str:
    """Build a request. Errors name the offending argument."""
    try:
        return _to_request({name: fields} if fields else name)
    except (TypeError, ValueError):
        raise Invalid(_find_problem(name, fields)) from None


def encode_voters(voters: Voters | None) -> object:
    """Convert the `voters` option."""
    if voters is None or voters in ("live", "urgent"):
        return voters
    if isinstance(voters, str) or not isinstance(voters, Iterable):
        raise Invalid('voters: expected a list of member names, "live" or "urgent"')
    return {"fixed": list(voters)}


def _find_problem(name: str, value: object) -> str | None:
    if isinstance(value, dict):
        for key, item in value.items():
            if problem := _find_problem(key, item):
                return problem
    try:
        _to_request(value)
    except TypeError:
        return f"{name}: unsupported type {type(value).__name__}"
    except ValueError:
        return f"{name}: must be finite"
    return None


def decode(text: str) -> Any:
    """Parse the bridge's JSON, skipping the whitespace handling of `json.loads`."""
    return _parse_prefix(text)[0]


def validate(request: str) -> str:
    """Return the request, or raise `Invalid` for a mistake that is evident without a store."""
    try:
        Bridge.check(request)
    except BridgeError as error:
        raise translate(error) from None
    return request


def exception(error: Fields) -> CoordinatorError:
    """Create the exception for an error in an event."""
    if error["kind"] == "lease_lost":
        return LeaseLost(error["message"], error["cause"])
    message = error["message"]
    for rust, python in _OPTION_NAMES.items():
        message = message.replace(rust, python)
    return _ERRORS.get(error["kind"], CoordinatorError)(message)


def translate(error: BridgeError) -> CoordinatorError:
    """Create the exception for a failed native call."""
    return exception(decode(str(error)))


def describe(error: BaseException) -> str:
    """Summarize a user's exception in valid Unicode, even if its `__str__` fails."""
    try:
        text = f"{type(error).__name__}: {error}".removesuffix(": ")
    except Exception:
        text = type(error).__name__
    return text.encode(errors="backslashreplace").decode()
