"""Inspects the code that creates, enters or exits a lock.

The nearest Python frame isn't always the caller, because built-ins and compiled code have no
frames. What that frame will do with a result therefore proves nothing about one of our objects.
Only rely on an instruction that is operating on the object itself.
"""

from __future__ import annotations

import sys
from functools import lru_cache
from itertools import dropwhile
from types import CodeType, FrameType

# A function's code, and the offset of an instruction in it.
CallSite = tuple[CodeType, int]

# These avoid the slow import of `inspect`.
_GENERATOR, _ASYNC_GENERATOR = 0x20, 0x200

# What the supported versions of Python run to call and await a context manager's entry method.
_ENTERING = {
    "CALL",
    "CLEANUP_THROW",
    "END_SEND",
    "GET_AWAITABLE",
    "JUMP_BACKWARD_NO_INTERRUPT",
    "LOAD_CONST",
    "PUSH_NULL",
    "RESUME",
    "SEND",
    "SETUP_ASYNC_WITH",
    "YIELD_FROM",
    "YIELD_VALUE",
}


def site_of(frame: FrameType | None) -> CallSite | None:
    """Return the instruction that a frame is executing."""
    return (frame.f_code, frame.f_lasti) if frame else None


def calling_generator() -> object:
    """Return the frame of the generator that is entering or exiting a lock, if there is one.

    A generator can move between threads or tasks, as FastAPI's dependencies do, and several can
    interleave in one. Only its frame identifies its block.
    """
    frame = sys._getframe(1).f_back
    while frame and frame.f_globals.get("__name__") == "contextlib":  # Look past an exit stack.
        frame = frame.f_back
    return frame if frame and frame.f_code.co_flags & (_GENERATOR | _ASYNC_GENERATOR) else None


def use_of_result(call: CallSite | None, frame: FrameType | None) -> str | None:
    """Return how `frame` is consuming the result of `call`, or `None` if it isn't doing so now."""
    if not call or not frame or frame.f_code is not call[0]:
        return None
    instructions = _instructions(call[0])
    # Any other instruction, such as a subscript, may have returned an object that it also stored.
    if "CALL" not in [name for start, name in instructions if start <= call[1]][-1]:
        return None
    match [name for start, name in instructions if call[1] < start <= frame.f_lasti]:
        case ["POP_TOP"]:
            return "discard"
        case ["GET_AWAITABLE"]:
            return "await"
        case ["SETUP_WITH" | "BEFORE_WITH" | "BEFORE_ASYNC_WITH"] | ["COPY", "LOAD_SPECIAL"]:
            return "with"
        case ["TO_BOOL" | "UNARY_NOT"] | ["LOAD_CONST", "IS_OP"]:
            return "test"
        case [name] if name.startswith("POP_JUMP"):
            return "test"
    return None


@lru_cache
def is_with_statement_without_as(method: str, site: CallSite) -> bool:
    """Return whether looking up `method` at `site` is the last step before such a block's entry.

    Before Python 3.14, one instruction looks up both methods and calls the first. A compiled entry
    method that enters our lock runs during that instruction too, but looks up the entry last.
    """
    code, offset = site
    instructions = _instructions(code)
    current = sum(start <= offset for start, _ in instructions) - 1
    names = (name for _, name in instructions[current:])
    match next(names, None), method:
        case (
            ("SETUP_WITH" | "BEFORE_WITH", "__exit__")
            | ("BEFORE_ASYNC_WITH", "__aexit__")
            | ("LOAD_SPECIAL", "__enter__" | "__aenter__")
        ):
            return next(dropwhile(_ENTERING.__contains__, names), None) == "POP_TOP"
    return False


@lru_cache
def _instructions(code: CodeType) -> list[tuple[int, str]]:
    """Return each instruction's offset and name. Its `EXTENDED_ARG` prefixes are part of it."""
    import dis

    found: list[tuple[int, str]] = []
    for it in dis.get_instructions(code):
        start = found.pop()[0] if found and found[-1][1] == "EXTENDED_ARG" else it.offset
        # Newer versions have a separate instruction for constants such as `None`.
        found.append((start, it.opname.replace("LOAD_COMMON_CONSTANT", "LOAD_CONST")))
    return found
