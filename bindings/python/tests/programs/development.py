"""An application that starts its node on import, under the development server that is named."""

import os
import sys

from coordinator_fleet.sync import Lease, Node, Run

# The reloader imports this first, and its child inherits the variable.
is_parent = os.environ.setdefault("RELOADER", str(os.getpid())) == str(os.getpid())
node = Node(sys.argv[2], group="test")


@node.election("leader")
def lead(term: Lease) -> None:
    print("parent leads" if is_parent else "child leads", flush=True)
    term.wait_for_drain()


def report(_: Run) -> None:
    print("parent reports", flush=True)


def flask() -> None:
    from flask import Flask

    Flask(__name__).run(port=0, debug=True)


def django() -> None:
    from django.conf import settings
    from django.core.management import execute_from_command_line

    settings.configure(DEBUG=True)
    execute_from_command_line(["manage.py", "runserver", "0"])


def uvicorn() -> None:
    import uvicorn

    uvicorn.run("starlette.applications:Starlette", factory=True, port=0, reload=True)


node.start()
if is_parent:
    node.schedule("@every 1s", name="only-in-the-parent")(report)
    input()
if __name__ == "__main__":
    globals()[sys.argv[1]]()
