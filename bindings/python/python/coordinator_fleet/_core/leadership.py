"""A flag for "is this process the leader?" that is never out of date."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar

if TYPE_CHECKING:
    from .lease import BaseLease

TermT = TypeVar("TermT", bound="BaseLease[Any]")


class Leadership(Generic[TermT]):
    """A standing campaign in an election. It is true while this node is the leader.

    Each read checks the lease against the clock. The node can't see what you do afterward, so
    check before each step, and protect writes with the token of `term`.
    """

    def __init__(self) -> None:
        self._term: TermT | None = None

    def __bool__(self) -> bool:
        return self.is_leader

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader now."""
        return self.term is not None

    @property
    def term(self) -> TermT | None:
        """The current term's lease, or `None` if this node isn't the leader."""
        term = self._term
        return term if term and not term._session.is_inherited and term.trust_left else None
