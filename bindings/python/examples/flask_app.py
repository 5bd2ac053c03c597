"""A schedule that runs once per due time, however many workers there are.

gunicorn flask_app:app --config gunicorn_config.py --workers 3 [--preload]
"""

import logging
import os

from flask import Flask

from coordinator_fleet.sync import Node, Run

logging.basicConfig(level=logging.INFO, format="%(message)s")
node = Node(os.environ.get("COORDINATOR_URL", "sqlite:fleet.db"), group="web", background=True)
app = Flask(__name__)


@node.schedule("@every 1s", name="report")
def report(run: Run) -> None:
    logging.info("report due at %s in worker %d", run.due.isoformat(), os.getpid())


@app.post("/accounts/<int:account>/settle")
def settle(account: int) -> dict[str, int]:
    with node.lock(f"account/{account}", timeout=20) as held:
        return {"token": held.token}


@app.get("/ready")
def ready() -> tuple[str, int]:
    return "", 200 if node.health().ready else 503
