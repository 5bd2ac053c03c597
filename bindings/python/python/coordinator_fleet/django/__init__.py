"""The Django app. Add `coordinator_fleet.django` to `INSTALLED_APPS`, and set `COORDINATOR`.

`node` is the project's blocking node. The app imports each installed app's `jobs` module, where you
declare services. They run in `manage.py runjobs`, and in any process that calls `start`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

__all__ = ["node", "start"]

if TYPE_CHECKING:
    from ..sync import Node

    node: Node
else:
    # The settings aren't ready when Django imports its apps.
    def __getattr__(name):
        if name != "node":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from ._node import from_settings

        return globals().setdefault("node", from_settings())


def start(_worker: object = None) -> None:
    """Run the services in this process, without waiting for the store.

    You can use this as gunicorn's `post_worker_init`.
    """
    from . import node

    node.start()
