"""Shows a manual to a reader, and counts the words that it has shown.

manual.py ROOT LOG open PAGE[#SECTION]   A page, or one section with its subsections
manual.py ROOT LOG headings PAGE         A page's sections
manual.py ROOT LOG search REGEX          The first 20 matching lines, with their sections
manual.py ROOT LOG total                 The words shown so far
"""

import re
import sys
from collections.abc import Iterator
from itertools import islice, takewhile
from pathlib import Path
from typing import NamedTuple


class Section(NamedTuple):
    level: int
    anchor: str
    lines: list[str]


def sections(page: Path) -> list[Section]:
    found = [Section(0, "", [])]
    is_code = False
    for line in page.read_text().splitlines():
        is_code ^= line.lstrip().startswith("```")
        if not is_code and (heading := re.match(r"(#+) (.*)", line)):
            anchor = re.sub(r"[^\w -]", "", heading[2].lower()).replace(" ", "-")
            found.append(Section(len(heading[1]), anchor, []))
        found[-1].lines.append(line)
    return found


def open_page(root: Path, link: str) -> Iterator[str]:
    page, _, anchor = link.partition("#")
    parts = sections(root / page)
    start = [it.anchor for it in parts].index(anchor)
    yield from parts[start].lines
    for part in takewhile(lambda it: it.level > parts[start].level, parts[start + 1 :]):
        yield from part.lines


def headings(root: Path, page: str) -> Iterator[str]:
    return (f"{'#' * it.level}{it.anchor}" for it in sections(root / page)[1:])


def search(root: Path, pattern: str) -> Iterator[str]:
    matches = (
        f"{page.relative_to(root)}#{section.anchor}: {line}"
        for page in sorted(root.rglob("*.md"))
        if "internals" not in page.parts
        for section in sections(page)
        for line in section.lines
        if re.search(pattern, line, re.IGNORECASE)
    )
    return islice(matches, 20)


def main(root: str, log: str, command: str, argument: str = "") -> None:
    if command == "total":
        print(sum(int(line.split()[0]) for line in Path(log).read_text().splitlines()))
        return
    show = {"open": open_page, "headings": headings, "search": search}[command]
    text = "\n".join(show(Path(root), argument))
    with Path(log).open("a") as file:
        print(len(text.split()), command, argument, file=file)
    print(text)


if __name__ == "__main__":
    main(*sys.argv[1:])
