"""The package's logger. Names and errors can contain anything, so it escapes control characters."""

from __future__ import annotations

import logging
import re
import traceback
from typing import TypeVar

T = TypeVar("T")

_ESCAPES = {code: f"\\u{{{code:x}}}" for code in (*range(0x20), *range(0x7F, 0xA0))}
_ESCAPES |= str.maketrans({"\t": "\\t", "\n": "\\n", "\r": "\\r"})
# The parts of a traceback that Python writes itself. An exception group puts bars before them.
_LAYOUT = re.compile(r'[\s|]+File "|[\s|]*(The above exception |During handling )')


def _escape(record: logging.LogRecord) -> bool:
    record.msg = _escaped(record.msg)
    if isinstance(record.args, tuple):
        record.args = tuple(map(_escaped, record.args))
    if record.exc_info:
        # Formatters use this text if it is set. Other handlers still get the exception itself.
        record.exc_text = "\n".join(map(_shown, traceback.format_exception(*record.exc_info)))
    return True


def _shown(part: str) -> str:
    """Escape one part of a traceback. Python splits an exception's notes into one part per line."""
    lines = (
        part.removesuffix("\n").split("\n") if _LAYOUT.match(part) else [part.removesuffix("\n")]
    )
    return "\n".join(map(_escaped, lines))


def _escaped(value: T) -> T | str:
    return value.translate(_ESCAPES) if isinstance(value, str) else value


logger = logging.getLogger("coordinator_fleet")
logger.addFilter(_escape)
