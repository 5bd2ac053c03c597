"""A schedule that runs once per due time, however many workers there are.

uvicorn fastapi_app:app --workers 3
"""

import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Response

import coordinator_fleet

logging.basicConfig(level=logging.INFO, format="%(message)s")
url = os.environ.get("COORDINATOR_URL", "sqlite:fleet.db")
node = coordinator_fleet.connect(url, group="web", background=True)


@node.schedule("@every 1s", name="report")
async def report(run: coordinator_fleet.Run) -> None:
    logging.info("report due at %s in worker %d", run.due.isoformat(), os.getpid())


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with node:
        logging.info("worker started as %s", node.id)
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/accounts/{account}/settle")
async def settle(account: int) -> dict[str, int]:
    async with node.lock(f"account/{account}", timeout=30) as held:
        return {"token": held.token}


@app.get("/ready")
async def ready() -> Response:
    return Response(status_code=200 if node.health().ready else 503)
