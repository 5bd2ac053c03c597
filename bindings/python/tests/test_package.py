"""The programs in the current and released READMEs, and what importing the package loads."""

import ast
import re
from importlib import metadata, resources

import asyncpg

import coordinator_fleet
from compatibility.baseline import readme_programs
from compatibility.programs import readme_versions
from support import on, setting


def test_the_readme_programs_are_short():
    programs = readme_programs()
    assert len(programs["job"].splitlines()) < 10
    assert len(programs["shards"].splitlines()) < 30


@readme_versions("job")
def test_the_readme_job_runs_once_and_fails_over(python, tmp_path, source):
    first = python("-c", source, cwd=tmp_path)
    first.expect("^report due")
    second = python("-c", source, cwd=tmp_path)
    for process in (first, second):
        process.expect("^report due")
        process.popen.terminate()
        assert process.wait() == 0
    assert not set(first.lines) & set(second.lines)


@readme_versions("shards")
def test_the_readme_worker_hands_off_shards_with_their_checkpoints(python, tmp_path, source):
    first = python("-c", source, cwd=tmp_path)
    first.expect("at 2")
    second = python("-c", source, cwd=tmp_path)
    shard, position = second.expect(r"^shard (\d) at (\d+)").groups()
    for process in (first, second):
        process.popen.terminate()
        assert process.wait() == 0
    assert re.findall(rf"shard {shard} at (\d+)", first.output)[-1] == str(int(position) - 1)


@on("postgres")
@readme_versions("fence")
async def test_the_readme_fenced_write_commits(node, source):
    async with (
        asyncpg.create_pool(setting("POSTGRES_URL"), min_size=1) as pool,
        pool.acquire() as db,
    ):
        await db.execute("create temporary table accounts as select 42 as id, 5 as due")
        code = compile(source, "README.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        await eval(code, {"node": node, "db": db})
        assert await db.fetchval("select due from accounts") == 0


def test_importing_the_blocking_api_loads_no_slow_modules(python):
    process = python("-c", "import sys, coordinator_fleet.sync; print(*sys.modules)")
    assert process.wait() == 0
    assert not {"asyncio", "dataclasses", "inspect", "logging"} & set(process.output.split())


def test_the_package_is_typed_versioned_and_documented():
    assert resources.files(coordinator_fleet).joinpath("py.typed").is_file()
    assert coordinator_fleet.__version__ == metadata.version("coordinator-fleet")
    for module in (coordinator_fleet, coordinator_fleet.sync):
        assert all(getattr(module, name).__doc__ for name in module.__all__)
