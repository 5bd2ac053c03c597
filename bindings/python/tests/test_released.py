"""The package is compatible with every recorded release, and the check detects planted breaks."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import coordinator_fleet
from compatibility.recordings import recordings
from support import ROOT

# Each break: a pattern in the package's source, its replacement, and the expected report.
BREAKS = {
    "removed method": (r"def announce\(", "def _announce(", r"sync\.Node\.announce: was removed"),
    "renamed method": (r"def try_lock\(", "def lock_if_free(", r"Node\.try_lock: was removed"),
    "renamed option": (r"\btime_zone\b", "timezone", r"Node\.schedule: .*time_zone"),
    "removed option": (r"\n +capacity: int.*", "", r"Node\.subscribe: .*capacity"),
    "new required parameter": (r"(def owns\(self, key: str)", r"\1, seed: int", r"owns: .*seed"),
    "changed default": (r"(oldest: bool =) False", r"\1 True", r"subscribe: .*`oldest` changed"),
    "moved parameter": (
        r"(def save_in\(self), (connection: \w+), (position: \w+)",
        r"\1, \3, \2",
        r"Item\.save_in: parameter `position` has moved",
    ),
    "narrowed parameter": (r"payload: bytes \| str", "payload: bytes", r"Node\.publish: Incompat"),
    "renamed result field": (r"login_refused:", "refused:", r"Health\.login_refused: was removed"),
    "retyped result field": (r"weight: int\n", "weight: str\n", r"Member\.weight: Incompatible"),
    "retyped inherited method": (
        "Run, Shard, DenseShard,",
        "Run, Item, DenseShard,",
        r"Node\.shards: Incompat",
    ),
    "removed literal": (r'"joining", ', "", r"Health\.membership: .*joining"),
    "blocking method made async": (r"def progress\(", "async def progress(", "progress: is now"),
    "removed base class": (r"(class Timeout\(\w+), TimeoutError", r"\1", "Timeout: .*TimeoutError"),
    "attribute that is only declared": (r"self\.text = text", "self.text: str", r"\.text: was rem"),
}
# These only affect what 0.1.3 added.
BREAKS_SINCE_0_1_3 = {
    "removed helper": (r"def lose_lease\(", "def _lose_lease(", r"Sandbox\.lose_lease: was remov"),
    "renamed option": (r"\bkeep_runs\b", "max_runs", r"Node\.schedule: .*keep_runs"),
    "renamed field": (r"\bnext_run:", "upcoming:", r"ScheduleReport\.next_run: was removed"),
}
# These only affect what 0.1.4 added.
BREAKS_SINCE_0_1_4 = {
    "removed method": (r"def remove_schedule\(self", "def _remove(self", r"remove_schedule: was r"),
    "renamed parameter": (r"\brows\b", "source", r"Node\.schedules: .*rows"),
}
# These only affect what 0.1.5 added.
BREAKS_SINCE_0_1_5 = {
    "removed method": (r"def wait_for_rows\(", "def _wait(", r"Shard\.wait_for_rows: was removed"),
    "renamed option": (r"\bkeep_removed\b", "keep_for", r"Node\.schedules: .*keep_removed"),
}
# These only affect what 0.1.6 added.
BREAKS_SINCE_0_1_6 = {
    "removed method": (r"def consume\(", "def _consume(", r"Shard\.consume: was removed"),
}
# Only the call forms depend on this.
INVARIANT_LOCK = (r", covariant=True", "")

COMPATIBLE_CHANGES = [
    (r"( +)def announce\(", r"\1def added(self) -> None: ...\n\n\g<0>"),
    (r"(def owns\(self, key: str)", r"\1, seed: int = 0"),
    (r"(?m)^( +)time_zone: str.*\n", r"\1added: bool = False,\n\g<0>"),
    (r"\n    stuck: Sequence.*", r"\g<0>\n    added: int = 0"),
    (r"payload: bytes \| str", r"\g<0> | bytearray"),
    (r"class Closed\(CoordinatorError", "class Added(CoordinatorError): ...\nclass Closed(Added"),
    # Rename every private base class.
    (r"\bBase(?!Exception)(?=[A-Z])", "Abstract"),
]


@pytest.fixture(scope="module")
def tool(tmp_path_factory):
    """Run `python -m compatibility`, optionally on another copy of the package."""
    cache = tmp_path_factory.mktemp("mypy")

    def run(*args, package_path=""):
        env = {**os.environ, "MYPY_CACHE_DIR": str(cache), "PYTHONPATH": str(package_path)}
        command = [sys.executable, "-m", "compatibility", *args]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.run(command, cwd=ROOT / "tests", env=env, **options)

    return run


@pytest.fixture(scope="module")
def next_release(tool, tmp_path_factory):
    """A new recording of the installed package."""
    releases = tmp_path_factory.mktemp("released")
    result = tool("record", "next", "--releases", releases)
    assert result.returncode == 0, result.stdout
    return releases / "next/python"


@pytest.fixture(scope="module")
def check_edited(tool, next_release, tmp_path_factory):
    """Check an edited copy of the package against the past releases and the next one."""

    def check(edits):
        copy = tmp_path_factory.mktemp("edited") / "coordinator_fleet"
        ignore = shutil.ignore_patterns("__pycache__")
        installed = Path(coordinator_fleet.__file__).parent
        shutil.copytree(installed, copy, ignore=ignore, copy_function=os.symlink)
        edited = {path: path.read_text() for path in copy.rglob("*.py")}
        for pattern, replacement in edits:
            before = edited
            edited = {path: re.sub(pattern, replacement, text) for path, text in before.items()}
            assert edited != before, f"update the pattern `{pattern}`, which no longer matches"
        for path, text in edited.items():
            path.unlink()
            path.write_text(text)
        return tool("check", *recordings(), next_release, package_path=copy.parent)

    return check


@pytest.fixture(scope="module")
def report(check_edited):
    """The report on a package with all the breaks. Checking them one at a time would be slow."""
    tables = [
        BREAKS,
        BREAKS_SINCE_0_1_3,
        BREAKS_SINCE_0_1_4,
        BREAKS_SINCE_0_1_5,
        BREAKS_SINCE_0_1_6,
    ]
    breaks = [edit for table in tables for edit in table.values()]
    result = check_edited([*(edit[:2] for edit in breaks), INVARIANT_LOCK])
    assert result.returncode == 1
    return result.stdout


def test_the_api_is_compatible_with_every_release(tool):
    result = tool("check")
    if result.returncode != 0:
        pytest.fail(f"the package breaks a released API:\n{result.stdout}", pytrace=False)


@pytest.mark.parametrize(
    "program",
    [program for recording in recordings() for program in recording.glob("call_forms.py")],
    ids=lambda program: program.parents[1].name,
)
def test_the_released_call_forms_run(python, program):
    process = python(program)
    assert process.wait() == 0


@pytest.mark.parametrize("name", BREAKS)
def test_a_planted_break_is_reported(report, next_release, name):
    for recording in [*recordings(), next_release]:
        expected = rf"^{recording.parent.name}: coordinator_fleet\.\S*{BREAKS[name][2]}"
        assert re.search(expected, report, re.M), report


@pytest.mark.parametrize(
    ("previous", "release", "expected"),
    [
        pytest.param(previous, release, expected, id=f"{release}: {name}")
        for previous, release, breaks in [
            ("39d64bfd", "0ddda720", BREAKS_SINCE_0_1_3),
            ("0ddda720", "ce084ac7", BREAKS_SINCE_0_1_4),
            ("ce084ac7", "cd0929e0", BREAKS_SINCE_0_1_5),
            ("cd0929e0", "c8108338", BREAKS_SINCE_0_1_6),
        ]
        for name, (_, _, expected) in breaks.items()
    ],
)
def test_a_planted_break_of_a_newer_item_is_reported(report, previous, release, expected):
    releases = re.findall(rf"^(\w+): coordinator_fleet\.\S*{expected}", report, re.M)
    assert release in releases, report
    assert previous not in releases, report


def test_a_planted_break_of_a_call_form_is_reported(report):
    assert re.search(r"call_forms\.py:\d+: .*list\[Lock\[Permit\]\]", report), report


def test_additions_and_refactoring_are_accepted(check_edited):
    result = check_edited(COMPATIBLE_CHANGES)
    assert (result.stdout, result.returncode) == ("", 0)


def test_a_recording_is_never_overwritten(tool, tmp_path):
    (tmp_path / "old/python").mkdir(parents=True)
    result = tool("record", "old", "--releases", tmp_path)
    assert result.returncode == 1
    assert "already exists" in result.stdout
    assert not list((tmp_path / "old/python").iterdir())
