"""Finds and reads the recordings."""

import re
from pathlib import Path
from typing import NamedTuple

PACKAGE = "coordinator_fleet"
PROJECT = Path(__file__).resolve().parents[2]
RELEASES = PROJECT.parents[1] / "tests/released"

# The names of the README's code blocks, in order. They are the same in every release.
README_PROGRAMS = ["job", "shards", "fence"]


class Item(NamedTuple):
    """A line of `api.txt`, such as `attribute coordinator_fleet.Lease.token: int`.

    | Kind | Detail |
    |---|---|
    | `import`, `typevar` | Declarations that the other lines need |
    | `module` | None |
    | `export` | None. The name is in its module's `__all__`. |
    | `class` | The type parameters, if any |
    | `subclass` | `: BASE` |
    | `def`, `async def` | The signature of a function, method, constructor or overload |
    | `attribute`, `variable` | `: TYPE`. Only a variable can be assigned to. |
    """

    kind: str
    name: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}{self.detail}"


class Problem(NamedTuple):
    """A way in which the installed package is incompatible with a recording."""

    item: str
    text: str


def recordings() -> list[Path]:
    """Return the directory of each recorded release."""
    found = sorted(RELEASES.glob("*/python"))
    if not found:
        raise FileNotFoundError(f"no recordings match {RELEASES}/*/python")
    return found


def read_api(recording: Path) -> list[Item]:
    """Parse a recording's `api.txt`."""
    items = []
    for line in (recording / "api.txt").read_text().splitlines():
        match = re.fullmatch(r"(async def|\w+) ([\w.]+)(.*)", line)
        if not match:
            raise ValueError(f"cannot parse this line of {recording}/api.txt: {line}")
        items.append(Item(*match.groups()))
    return items


def readme_programs(directory: Path = PROJECT) -> dict[str, str]:
    """Return the programs in the current or a released README, by name."""
    blocks = re.findall(r"```python\n(.*?)```", (directory / "README.md").read_text(), re.S)
    return dict(zip(README_PROGRAMS, blocks, strict=True))
