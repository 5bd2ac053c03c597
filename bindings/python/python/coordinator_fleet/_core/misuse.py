"""Reports calls that look as if they acquire a lease or declare a service, but don't."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType
from typing import NoReturn

from .callers import CallSite, use_of_result

_PROBLEMS = {"await": "can't be awaited", "with": "doesn't support this kind of `with`"}


class Deferred:
    """A lock or a decorator, which has no effect until it is used.

    Don't add an `__await__` or `__aenter__` just to explain a mistake. Frameworks look for those to
    decide how to use an object.
    """

    # The call that created this object. It is cleared on first use.
    _creator: CallSite | None = None
    # Whether the object is easily mistaken for an outcome. Others can be optional, as in
    # `with lock or nullcontext():`.
    _resembles_outcome = False

    def __bool__(self) -> bool:
        use = use_of_result(self._creator, sys._getframe().f_back)
        if self._resembles_outcome or use == "test":
            self._reject("is neither true nor false")
        return True

    def __del__(self, get_frame: Callable[[], FrameType] = sys._getframe) -> None:
        # An object that was stored or passed on may simply not have been needed.
        if self._creator and (use := use_of_result(self._creator, get_frame().f_back)):
            import warnings

            problem = _PROBLEMS.get(use, "was never used")
            warnings.warn(self._explain(problem), RuntimeWarning, stacklevel=2)

    def _reject(self, problem: str) -> NoReturn:
        self._creator = None
        raise TypeError(self._explain(problem))

    def _explain(self, problem: str) -> str:
        """Describe a mistake, and show the right call."""
        raise NotImplementedError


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
