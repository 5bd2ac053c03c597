"""Helpers for unit tests. With pytest, the `coordinator` fixture provides a `Sandbox`."""

from __future__ import annotations

import os
from datetime import datetime, timezone
from typing import Any

from . import _asyncio, sync
from ._core import node as nodes
from ._core.errors import Closed, Invalid
from ._core.protocol import encode
from ._core.session import Service, Session, running_sessions

__all__ = ["Sandbox"]

_Node = _asyncio.Node | sync.Node


class Sandbox:
    """A context manager in which every node uses a new, empty memory store, whatever its URL.

    That includes nodes that were created at import time. They connect on first use, and are closed
    at the end of the block. Services that were already running stop until then. On this store,
    `fence` accepts any connection and only checks the lease.

    A node's messages are durable if its own URL has `durable=true`.

    Attributes:
        url: The store's URL.
    """

    def __init__(self) -> None:
        self.url = f"memory:sandbox-{os.urandom(8).hex()}"

    def __enter__(self) -> Sandbox:
        self._outer_url, nodes.BaseNode._sandbox_url = nodes.BaseNode._sandbox_url, self.url
        self._outer_sessions = {node: node._own_session() for node in nodes.existing}
        for node, session in self._outer_sessions.items():
            if session:
                stopping = session.stop_services(list(node._services))
                for operation in stopping if isinstance(node, sync.Node) else ():
                    session.wait(operation)
            node._session = None
        return self

    def __exit__(self, *_: object) -> None:
        nodes.BaseNode._sandbox_url = self._outer_url
        for session in self._sessions():
            session.discard()
        for node in list(nodes.existing):
            node._session = self._outer_sessions.get(node)
            if node._session and node._session.is_serving:
                node._start_services(node._session)

    def run_schedule(self, name: str, *, due: datetime | None = None) -> Any:
        """Call a schedule's function now, in this thread, and return or raise what it does.

        It gets a real lease, and `due` defaults to the current time. Await the result if the node
        uses asyncio. For a row of a set, pass `SET/ROW`.
        """
        node, service, row = _find_schedule(name)
        milliseconds = 1000 * (due or datetime.now(timezone.utc)).timestamp()
        fields = {"due": milliseconds, "attempt": 1, "manual": True, "service": service.name}
        request = encode("acquire", kind="lock", name=f"test-run/{name}", wait=True)
        if isinstance(node, sync.Node):
            with sync.Lock[sync.Run](node, request, sync.Run) as run:
                run._fields.update(fields, name=row)
                return run._session.call_work(service, run)
        return _run_async(node, service, request, fields | {"name": row})

    def lose_lease(self, name: str) -> None:
        """End the leases of a lock, election, schedule, keyspace or item set, as a takeover would.

        From this moment, their `token` and `check` raise `LeaseLost`.
        """
        if not sum(_lose(session, name) for session in self._sessions()):
            raise Invalid(f"no node holds a lease named `{name}`")

    def expire_messages(self) -> None:
        """Delete all durable messages, as if their retention period had passed.

        A subscriber that resumes from a cursor then receives a `Gap` if it has missed any.
        """
        # The application's nodes may all be closed, as they are between two runs of a consumer.
        with sync.Node(self.url, group="coordinator-sandbox") as node:
            node._connected().call("expire_messages")

    def _sessions(self) -> list[Session]:
        return [session for session in running_sessions() if session.url == self.url]


def _find_schedule(name: str) -> tuple[_Node, Service, str]:
    set_name, _, row = name.partition("/")
    # Earlier tests may have left nodes behind, so prefer the newest.
    for node in reversed(list(nodes.existing)):
        for label, run_name in (f"schedule/{name}", name), (f"schedules/{set_name}", row):
            if run_name and (service := node._services.get(label)) and isinstance(node, _Node):
                return node, service, run_name
    raise Invalid(f"no schedule is named `{name}`; import the module that declares it")


async def _run_async(
    node: _asyncio.Node, service: Service, request: str, fields: dict[str, Any]
) -> Any:
    async with _asyncio.Lock[_asyncio.Run](node, request, _asyncio.Run) as run:
        run._fields.update(fields)
        return await run._session.call_work(service, run)


def _lose(session: Session, name: str) -> bool:
    try:
        session.call("lose_lease", name=name)
    except (Closed, Invalid):
        return False
    session.deliver_losses()
    return True
