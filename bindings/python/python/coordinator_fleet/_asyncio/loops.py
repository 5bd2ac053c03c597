"""Chooses the session for the caller's event loop.

A session lives on one loop. A node normally has only the session that `start` created. In a
sandbox, or once that session's loop has ended, any loop that uses the node gets a *guest* session,
which runs no services and closes with the loop.
"""

from __future__ import annotations

import asyncio
import time
from functools import cached_property

from .._core.errors import Closed
from .._core.node import BaseNode, creation_lock
from .._core.protocol import Fields
from .session import LoopSession, running_loop


class LoopNode(BaseNode[LoopSession]):
    """The sessions of an asyncio node."""

    @cached_property
    def _guests(self) -> dict[tuple[asyncio.AbstractEventLoop, str | None], LoopSession]:
        """The guest sessions, by loop and sandbox."""
        return {}

    def drain(self) -> None:
        """Start closing the node without waiting. Any thread or signal handler may call this."""
        for session in self._sessions():
            session.is_wanted = False
            session.drain()

    def _connect_options(self) -> Fields:
        options = super()._connect_options()
        is_name_in_use = any(not it.closed.done for it in self._sessions())
        return options | {"member": None} if is_name_in_use else options

    def _sessions(self) -> list[LoopSession]:
        """Return this process's sessions on the current store, with the started one first."""
        guests = [it for (_, url), it in self._guests.copy().items() if url == self._sandbox_url]
        return [it for it in (self._session, *guests) if it and not it.is_inherited]

    async def _session_to_start(self) -> LoopSession:
        for replaced in self._drain_replaced():
            if isinstance(replaced, LoopSession) and replaced.loop is running_loop():
                await replaced.close(log_only=True)
        with creation_lock():
            for earlier in self._sessions():
                earlier.retire_if_orphaned()
            session = self._own_session()
            self._check_not_closing()
            if session is None or session.closed.done:
                guest = self._guests.pop((asyncio.get_running_loop(), self._sandbox_url), None)
                if guest is None or guest.is_draining:
                    guest = LoopSession(self._connect_options(), self._credentials)
                session = self._session = guest
            return session

    async def _close(self, *, log_only: bool) -> None:
        sessions = self._sessions()
        if (started := self._own_session()) and not started.loop.is_closed():
            started.check_loop()
        # A test keeps its own session when the application under test shuts down.
        if not self._sandbox_url:
            self.drain()
        for session in sessions:
            if session.loop is running_loop() or session.loop.is_closed():
                await session.close(log_only=log_only)

    def _connected(self) -> LoopSession:
        sessions = self._sessions()
        live = (it for it in sessions if not it.is_stopped and it.connected.value)
        if session := next(live, None):
            return session
        if self._sandbox_url and running_loop():
            return self._for_caller()
        return sessions[0] if sessions and self._sandbox_url else self._started()

    def _for_caller(self) -> LoopSession:
        session, loop = self._session, running_loop()
        if loop is None:
            return self._connected()
        if session and session.loop is loop:
            return session if self._sandbox_url else self._started()
        if self._sandbox_url or self._started().has_outlived_loop():
            return self._guests.get((loop, self._sandbox_url)) or self._add_guest(loop)
        return self._started()

    def _started(self) -> LoopSession:
        session = self._session
        if session is None or session.connected.value is None:
            raise Closed("the node has not started; use `async with node` or `await node.start()`")
        session.check_process()
        return session

    def _add_guest(self, loop: asyncio.AbstractEventLoop) -> LoopSession:
        with creation_lock():
            for session in self._sessions():
                session.retire_if_orphaned()
            is_first = not self._guests
            for key in [key for key in self._guests if key[0].is_closed()]:
                del self._guests[key]
            # To the caller, the node has already started, so it must outlast a store outage.
            options = self._connect_options() | {"background": not self._sandbox_url}
            guest = LoopSession(options, self._credentials)
            self._guests[loop, self._sandbox_url] = guest
        # This needs no I/O, and methods such as `health` can't await it.
        while not guest.connected.done:
            time.sleep(0.001)
            guest.dispatch()
        guest.connected.result()
        if is_first and self._services and not self._sandbox_url:
            guest.log(
                "warn",
                "the node's services stopped when the event loop that started it ended; to run "
                "them on this loop, call `await node.start()` again",
            )
        return guest
