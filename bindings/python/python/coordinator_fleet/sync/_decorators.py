"""The types of the service decorators, which keep the signature of the function."""

from collections.abc import Callable
from typing import Protocol, TypeVar

from ._leases import DenseShard, Item, Lease, Run, Shard

TermWork = TypeVar("TermWork", bound=Callable[[Lease], object])
RunWork = TypeVar("RunWork", bound=Callable[[Run], object])
ShardWork = TypeVar("ShardWork", bound=Callable[[Shard], object])
DenseWork = TypeVar("DenseWork", bound=Callable[[DenseShard], object])
ItemWork = TypeVar("ItemWork", bound=Callable[[Item], object])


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
