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
    if record.exc_info and record.exc_info[1]:
        trace = traceback.TracebackException.from_exception(record.exc_info[1], compact=True)
        _escape_details(trace)
        # Formatters use this text if it is set. Other handlers still get the exception itself.
        record.exc_text = "\n".join(map(_shown, trace.format()))
    return True


def _escape_details(trace: traceback.TracebackException) -> None:
    """Escape the texts that Python would print on lines of their own, also in linked exceptions."""
    pending: list[traceback.TracebackException | None] = [trace]
    while pending:
        if current := pending.pop():
            fields = vars(current)
            if isinstance(notes := fields.get("__notes__"), list):
                fields["__notes__"] = [f"  {_escaped(note)}" for note in notes]
            if "filename" in fields:
                fields["filename"] = _escaped(fields["filename"])
            pending += [current.__cause__, current.__context__, *(fields.get("exceptions") or ())]


def _shown(part: str) -> str:
    """Escape one part of a traceback."""
    lines = (
        part.removesuffix("\n").split("\n") if _LAYOUT.match(part) else [part.removesuffix("\n")]
    )
    return "\n".join(map(_escaped, lines))


def _escaped(value: T) -> T | str:
    return value.translate(_ESCAPES) if isinstance(value, str) else value


logger = logging.getLogger("coordinator_fleet")
logger.addFilter(_escape)
