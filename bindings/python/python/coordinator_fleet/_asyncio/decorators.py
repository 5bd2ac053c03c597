"""The types of the service decorators, which keep the signature of the function."""

from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeVar

from .leases import DenseShard, Item, Lease, Run, Shard

TermWork = TypeVar("TermWork", bound=Callable[[Lease], Coroutine[Any, Any, object]])
RunWork = TypeVar("RunWork", bound=Callable[[Run], Coroutine[Any, Any, object]])
ShardWork = TypeVar("ShardWork", bound=Callable[[Shard], Coroutine[Any, Any, object]])
DenseWork = TypeVar("DenseWork", bound=Callable[[DenseShard], Coroutine[Any, Any, object]])
ItemWork = TypeVar("ItemWork", bound=Callable[[Item], Coroutine[Any, Any, object]])


class OnTerm(Protocol):
    def __call__(self, work: TermWork, /) -> TermWork: ...


class OnRun(Protocol):
    def __call__(self, work: RunWork, /) -> RunWork: ...


class OnShard(Protocol):
    def __call__(self, work: ShardWork, /) -> ShardWork: ...


class OnDense(Protocol):
    def __call__(self, work: DenseWork, /) -> DenseWork: ...


class OnItem(Protocol):
    def __call__(self, work: ItemWork, /) -> ItemWork: ...
