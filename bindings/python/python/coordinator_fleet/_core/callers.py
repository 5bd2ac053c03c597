"""Inspects the code that creates, enters or exits a lock."""

from __future__ import annotations

import sys
from functools import lru_cache
from itertools import islice
from types import CodeType, FrameType

# These avoid the slow import of `inspect`.
_GENERATOR, _COROUTINE, _ASYNC_GENERATOR = 0x20, 0x80, 0x200

# What the supported versions of Python run between a call, or its `await`, and using the result.
_INTERMEDIATE = {
    "CLEANUP_THROW",
    "END_SEND",
    "EXTENDED_ARG",
    "JUMP_BACKWARD_NO_INTERRUPT",
    "RESUME",
    "SETUP_ASYNC_WITH",
    "TO_BOOL",
    "YIELD_FROM",
    "YIELD_VALUE",
}


def calling_generator() -> object:
    """Return the frame of the generator that is entering or exiting a lock, if there is one.

    A generator can move between threads or tasks, as FastAPI's dependencies do, and several can
    interleave in one. Only its frame identifies its block.
    """
    frame = _caller()
    return frame if frame and frame.f_code.co_flags & (_GENERATOR | _ASYNC_GENERATOR) else None


def caller_ignores_result(*, is_async: bool) -> bool:
    """Return whether the `with` statement has no `as`. Unfamiliar bytecode counts as having one."""
    frame = _caller()
    if not frame or (is_async and not frame.f_code.co_flags & (_COROUTINE | _ASYNC_GENERATOR)):
        return False  # The event loop is the caller, and a task receives the result.
    return use_of_result(frame.f_code, frame.f_lasti) == "discard"


def _caller() -> FrameType | None:
    frame = sys._getframe(2).f_back
    while frame and frame.f_globals.get("__name__") == "contextlib":  # Look past an exit stack.
        frame = frame.f_back
    return frame


@lru_cache
def use_of_result(code: CodeType, offset: int) -> str | None:
    """Return what consumes the result of a call, or `None` if the program may keep it."""
    import dis

    following = (it.opname for it in dis.get_instructions(code) if it.offset > offset)
    match list(islice((it for it in following if it not in _INTERMEDIATE), 2)):
        case ["POP_TOP", *_]:
            return "discard"
        case ["GET_AWAITABLE", *_]:
            return "await"
        case ["SETUP_WITH" | "BEFORE_WITH" | "BEFORE_ASYNC_WITH", _] | ["COPY", "LOAD_SPECIAL"]:
            return "with"
        case ["UNARY_NOT", _] | [_, "IS_OP"]:
            return "test"
        case [first, _] if first.startswith("POP_JUMP"):
            return "test"
    return None
