"""The blocking context manager for locks and semaphores."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from threading import current_thread
from typing import TYPE_CHECKING, Generic, ParamSpec, TypeVar, cast

from .._core.callers import calling_generator
from .._core.errors import Closed, CoordinatorError
from .._core.functions import check_has_run
from .._core.lock_state import BaseLock
from .._core.operation import Operation
from .._core.with_statement import WatchedMethod, ignores_outcome, take_lookup
from . import _enclosing
from ._leases import Lease

if TYPE_CHECKING:
    from ._session import ThreadSession  # noqa: F401

HeldT = TypeVar("HeldT", bound=Lease | None, covariant=True)
P = ParamSpec("P")
T = TypeVar("T")


class Lock(BaseLock["ThreadSession", Lease], Generic[HeldT]):
    """Holds a lease during a `with` block, or during each call to a decorated function.

    If the lease is lost, the block keeps running until it uses the lease or ends, which raises
    `LeaseLost`. Threads can share and reuse one `Lock`.
    """

    def __enter__(self) -> HeldT:
        lookup = take_lookup()
        self._creator = None
        session, acquiring = self._node._connected(), Operation()
        try:
            session.wait(session.start_short(self._request, acquiring))
            if not acquiring.value and ignores_outcome(lookup):
                self._reject_unchecked_block()
            lease = self._open_block(session, acquiring, current_thread(), calling_generator())
            if lease:
                _enclosing.enter(lease)
            return cast(HeldT, lease)
        except BaseException:
            session.cancel(acquiring)
            raise

    def acquire(self) -> HeldT:
        """Acquire the lock without a block. Call `release` on the lease or the lock afterward."""
        self._creator = None
        session, acquiring = self._node._connected(), Operation()
        try:
            session.wait(session.start_short(self._handle_request(), acquiring))
            return cast(HeldT, self._open_handle(session, acquiring, current_thread()))
        except BaseException:
            session.cancel(acquiring)
            raise

    if not TYPE_CHECKING:
        _acquire = acquire

        @wraps(_acquire)
        def acquire(self, *args: object, **options: object) -> HeldT:
            return self._reject_arguments() if args or options else self._acquire()

    def release(self) -> None:
        """Release the lease that this thread got from this object's `acquire`."""
        self._handle_of(current_thread()).release()

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        lease = self._close_block(current_thread(), calling_generator())
        if lease is None:
            return
        try:
            releasing = lease._start_release()
            # Don't delay Ctrl-C, or block the garbage collector as it destroys a generator.
            if error is None or isinstance(error, Exception):
                lease._session.wait(releasing)
        except Closed:
            pass  # The work completed under the lease, and the shutdown released it.
        except CoordinatorError:
            if error is None:
                raise

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        """Decorate a function so that each call holds the lock."""
        self._check_can_decorate(function)

        @wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            with self:
                result = function(*args, **kwargs)
            check_has_run(function, result, is_async=False)
            return result

        return locked


class TryLock(Lock[Lease | None]):
    """The lock that `try_lock` returns."""

    __enter__ = WatchedMethod()
    __exit__ = WatchedMethod()
