"""The Python programs that the current and released manuals mark for CI.

`CONTRIBUTING.md` describes the marks.
"""

import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import psycopg
import pytest

from compatibility.programs import PROJECTS
from support import Process, block_until, setting

TABLES = """
    create table tenants as select 'acme' as id, '@every 1s' as cron;
    create table accounts as select 42 as id, 5 as due
"""


class Program(NamedTuple):
    name: str
    source: str
    prints: str
    exits: bool
    setup: str


def programs() -> list[Program]:
    """Return the current programs, and the released ones that differ from them."""
    distinct: dict[object, Program] = {}
    for version, project in PROJECTS.items():
        for program in marked_programs(project / "../../docs"):
            distinct.setdefault(program[1:], program._replace(name=f"{version}-{program.name}"))
    return list(distinct.values())


def marked_programs(manual: Path) -> list[Program]:
    found = []
    for page in sorted(manual.glob("*.md")):
        for number, marked in enumerate(page.read_text().split("<!-- CI: ")[1:]):
            mark, rest = marked.split("\n## ")[0].split(" -->", 1)
            if code := re.search(r"```python\n(.*?)```", rest, re.S):
                prints, exits = mark.split('"')[1], mark.endswith("and exits")
                sql = re.match(r"\s*```sql\n(.*?)```", rest, re.S)
                setup = sql[1] if sql else ""
                found.append(Program(f"{page.stem}-{number}", code[1], prints, exits, setup))
    assert found, "the manual has no marked Python programs"
    return found


@pytest.fixture
def database_url(postgres: psycopg.Connection, unique: str, example: Program) -> Iterator[str]:
    postgres.execute(f"create database {unique}")
    url = urlsplit(setting("POSTGRES_URL"))._replace(scheme="postgresql", path=unique).geturl()
    with psycopg.connect(url) as connection:
        connection.execute(f"{TABLES}; {example.setup}")
    separator = "&" if "?" in url else "?"
    durable = [it for it in ("durable=true", "spill=always") if it in example.source]
    yield f"{url}{separator}{durable[0]}" if durable else url
    postgres.execute(f"drop database {unique} with (force)")


@pytest.mark.parametrize("example", programs(), ids=lambda example: example.name)
def test_the_program_prints_what_its_mark_says(
    request: pytest.FixtureRequest, python: Callable[..., Process], tmp_path: Path, example: Program
) -> None:
    env = dict(os.environ)
    if "DATABASE_URL" in example.source:
        env["DATABASE_URL"] = request.getfixturevalue("database_url")
    if "REDIS_URL" in example.source:
        env["REDIS_URL"] = request.getfixturevalue("redis_url")
    processes = [
        python("-c", example.source, cwd=tmp_path, env={**env, "MEMBER": member})
        for member in (["a", "b"] if "MEMBER" in example.source else ["a"])
    ]
    block_until(lambda: any(example.prints in it.output for it in processes))
    if example.exits:
        assert processes[0].wait() == 0
    # A traceback can quote the program, and with it the expected text.
    assert not any("Traceback" in it.output for it in processes)
