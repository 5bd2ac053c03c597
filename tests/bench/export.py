"""Measures `coordinator import` and `export` with 10,000 and 100,000 checkpoints, on Linux.

Usage: python3 tests/bench/export.py PATH/TO/coordinator URL...

It needs `pip install xxhash`. Use scratch stores that aren't quarantined, because the groups remain.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterable, Iterator
from typing import BinaryIO

import xxhash


def checkpoints(count: int) -> Iterator[dict[str, object]]:
    """Half of them belong to items, and half to keyspaces of 1,000 shards."""
    for number in range(count):
        is_item = number < count // 2
        yield {
            "type": "checkpoint",
            "keyspace": f"$item/tenants/{number:06}" if is_item else f"orders-{number // 1000:03}",
            "shard": 0 if is_item else number % 1000,
            "fence": 1,
            "position": f"{number:0100}",
        }


def write_export(file: BinaryIO, records: Iterable[dict[str, object]]) -> None:
    def write(**fields: object) -> bytes:
        line = json.dumps(fields, separators=(",", ":")).encode() + b"\n"
        file.write(line)
        return line

    header = write(
        type="coordinator_export",
        version=1,
        group="bench",
        exported_at="2025-01-01T00:00:00Z",
        backup=False,
        highest_token=1,
        max_ttl_ms=30000,
    )
    digest, count = xxhash.xxh3_64(), 0
    for record in records:
        digest.update(write(**record))
        count += 1
    write(type="end", records=count, checksum=xxhash.xxh3_64_hexdigest(header, digest.intdigest()))
    file.flush()


def measure(*command: str) -> str:
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as child:
        messages = child.stderr.read().decode()
        _, status, usage = os.wait4(child.pid, 0)
    if status != 0:
        sys.exit(messages)
    seconds, cpu = time.monotonic() - began, usage.ru_utime + usage.ru_stime
    return f"{seconds:.1f} s, {cpu:.1f} s of CPU, {usage.ru_maxrss / 1024:.0f} MiB"


def main(program: str, *urls: str) -> None:
    for count in (10_000, 100_000):
        with tempfile.NamedTemporaryFile() as file:
            write_export(file, checkpoints(count))
            for url in urls:
                command = (program, "--backend", url, "--group", uuid.uuid4().hex)
                label = f"{url.split(':')[0]} {count}"
                print(label, "import:", measure(*command, "import", "--rename", file.name))
                print(label, "export:", measure(*command, "export"), flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
