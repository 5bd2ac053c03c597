"""The asyncio API, which the top-level package exports."""

from .leases import Item, Lease, Permit, Run, Shard
from .lock import Lock
from .node import Node, connect
from .stream import Stream

__all__ = ["Item", "Lease", "Lock", "Node", "Permit", "Run", "Shard", "Stream", "connect"]
