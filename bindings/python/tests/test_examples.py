"""The current and released examples run each schedule once, even when a worker is killed."""

import os
import re
import signal
import socket
from contextlib import closing
from http.client import HTTPConnection

import pytest

from compatibility.programs import example_versions
from support import DEADLINE, block_until, on

GUNICORN = "gunicorn flask_app:app --config gunicorn_config.py --bind fd://{fd}"
# If a worker dies during a health check, uvicorn only replaces it once the check has timed out.
HEALTH_CHECK = f"--timeout-worker-healthcheck {DEADLINE // 2}"
SERVERS = {
    "uvicorn": f"uvicorn fastapi_app:app --fd {{fd}} {HEALTH_CHECK}",
    "gunicorn": GUNICORN,
    "gunicorn-preload": f"{GUNICORN} --preload",
}
REPORT = r"report due at (\S+) in worker (\d+)"


@on("sqlite")
@example_versions()
@pytest.mark.parametrize("command", SERVERS.values(), ids=SERVERS)
def test_the_schedule_runs_once_per_due_time(python, url, tmp_path, command, examples):
    env = {
        **os.environ,
        "COORDINATOR_URL": url,
        "HOME": str(tmp_path),
        "PYTHONDONTWRITEBYTECODE": "1",
    }
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address, fd = listener.getsockname(), listener.fileno()
        args = command.format(fd=fd).split()
        server = python("-m", *args, "--workers=3", cwd=examples, env=env, pass_fds=[fd])
    for _ in range(3):
        server.expect("worker (joined|started)")

    def status(*request):
        with closing(HTTPConnection(*address, timeout=DEADLINE)) as http:
            http.request(*request)
            with http.getresponse() as response:
                return response.status

    assert status("POST", "/accounts/42/settle") == 200
    block_until(lambda: status("GET", "/ready") == 200)

    server.expect(REPORT)
    leader = server.expect(REPORT)[2]
    os.kill(int(leader), signal.SIGKILL)
    server.expect("worker (joined|started)")
    while server.expect(REPORT)[2] == leader:
        pass
    server.popen.terminate()
    assert server.wait() == 0

    due_times, workers = zip(*re.findall(REPORT, server.output), strict=True)
    assert len(set(due_times)) == len(due_times)
    assert str(server.popen.pid) not in workers
    assert "Traceback" not in server.output
