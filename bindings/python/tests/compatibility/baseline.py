"""Finds and reads the baseline."""

import re
from pathlib import Path
from typing import NamedTuple

PACKAGE = "coordinator_fleet"
PROJECT = Path(__file__).resolve().parents[2]
BASELINE = PROJECT.parents[1] / "tests/released"
# The snapshot's path in the baseline, which also labels its entries in `breaks.txt`.
API = "python/api.txt"

# The names of the README's code blocks, in order.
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
    """A way in which the installed package is incompatible with the snapshot."""

    item: str
    text: str


def has_programs(baseline: Path = BASELINE) -> bool:
    """Return whether xtask has added the release's programs to a baseline."""
    return (baseline / "docs").exists()


def read_api(baseline: Path) -> list[Item]:
    """Parse the snapshot."""
    items = []
    for line in (baseline / API).read_text().splitlines():
        match = re.fullmatch(r"(async def|\w+) ([\w.]+)(.*)", line)
        if not match:
            raise ValueError(f"cannot parse this line of {API}: {line}")
        items.append(Item(*match.groups()))
    return items


def readme_programs(directory: Path = PROJECT) -> dict[str, str]:
    """Return the programs in the current or the released README, by name."""
    blocks = re.findall(r"```python\n(.*?)```", (directory / "README.md").read_text(), re.S)
    return dict(zip(README_PROGRAMS, blocks, strict=True))
