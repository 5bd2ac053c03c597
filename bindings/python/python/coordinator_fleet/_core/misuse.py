"""Reports calls that look as if they acquire a lease or declare a service, but don't."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import CodeType, FrameType
from typing import TYPE_CHECKING, NoReturn


class Deferred:
    """A lock or a decorator, which has no effect until it is used."""

    # The function that created this object. It is cleared on first use.
    _creator: CodeType | None = None

    def __bool__(self) -> NoReturn:
        self._reject("is neither true nor false")

    def __del__(self, get_frame: Callable[[], FrameType] = sys._getframe) -> None:
        # An object that outlives its creator was stored for later, and may never be needed.
        if self._creator and (frame := get_frame().f_back) and frame.f_code is self._creator:
            import warnings

            warnings.warn(self._explain("was never used"), RuntimeWarning, stacklevel=2)

    def _reject(self, problem: str) -> NoReturn:
        self._creator = None
        raise TypeError(self._explain(problem))

    def _explain(self, problem: str) -> str:
        """Describe a mistake, and show the right call."""
        raise NotImplementedError

    # Type checkers must keep rejecting these. Subclasses override the ones that they support.
    if not TYPE_CHECKING:

        def __enter__(self, *_: object) -> NoReturn:
            self._reject("doesn't support `with`")

        def __aenter__(self, *_: object) -> NoReturn:
            self._reject("doesn't support `async with`")

        def __await__(self) -> NoReturn:
            self._reject("can't be awaited")

        __exit__, __aexit__ = __enter__, __aenter__


HOW_TO_WAIT = (
    "use `node.lock(name, timeout=seconds)` to limit the wait, or `node.try_lock(name)` not to wait"
)

_RENEWED = "the node renews a lock until you release it"
_CHECK = (
    "call `held.check()` on your lease, or `node.try_lock(name)` to acquire a lock if it's free"
)

# The methods of other libraries' locks.
FOREIGN_METHODS = {
    "extend": _RENEWED,
    "reacquire": _RENEWED,
    "locked": _CHECK,
    "owned": _CHECK,
    "unlock": "call `release()`",
}
