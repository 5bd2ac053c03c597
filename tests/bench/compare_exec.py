"""Compares the takeover time and idle cost of `exec` in two builds, alternating between them.

Usage, on Linux: python3 tests/bench/compare_exec.py OLD_BINARY NEW_BINARY [ROUNDS]
"""

import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import contextmanager
from pathlib import Path
from statistics import quantiles

IDLE_SECONDS = 10
ROUNDS_PER_IDLE_SAMPLE = 10


@contextmanager
def member(binary, folder):
    command = [binary, "exec", "--backend", f"sqlite:{folder}/fleet.db", "--lock", "a"]
    command += ["--", "sh", "-c", "echo ready; cat; :"]
    pipe = subprocess.PIPE
    process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT)
    try:
        yield process
    finally:
        process.terminate()
        process.communicate()


def wait_for(process, text):
    if not any(text in line for line in process.stdout):
        sys.exit(f"exec exited without printing {text}")


def takeover(binary, folder, stop):
    with member(binary, folder) as holder:
        wait_for(holder, b"ready")
        with member(binary, folder) as standby:
            wait_for(standby, b"waiting")
            time.sleep(0.1)
            began = time.monotonic()
            holder.send_signal(stop)
            wait_for(standby, b"ready")
            return {f"takeover after {stop.name}, ms": (time.monotonic() - began) * 1000}


def usage(pid):
    """Adds up the resources of a process and its descendants."""
    memory = Path(f"/proc/{pid}/smaps_rollup").read_text().split("Anonymous:")[1]
    total = Counter(processes=1, memory=int(memory.split()[0]))
    for thread in Path(f"/proc/{pid}/task").iterdir():
        switches = (thread / "status").read_text().split("\nvoluntary_ctxt_switches:")[1]
        nanoseconds = (thread / "schedstat").read_text().split()[0]
        total.update(cpu=int(nanoseconds), wakeups=int(switches.split()[0]))
        for child in (thread / "children").read_text().split():
            total.update(usage(child))
    return total


def idle(binary, folder):
    with member(binary, folder) as holder:
        wait_for(holder, b"ready")
        time.sleep(1)
        before = usage(holder.pid)
        time.sleep(IDLE_SECONDS)
        after = usage(holder.pid)
    return {
        "idle processes": after["processes"],
        "idle anonymous memory, KB": after["memory"],
        "idle CPU, ms/s": (after["cpu"] - before["cpu"]) / 1e6 / IDLE_SECONDS,
        "idle wakeups/s": (after["wakeups"] - before["wakeups"]) / IDLE_SECONDS,
    }


def main(old, new, rounds="40"):
    samples = defaultdict(lambda: ([], []))
    for number in range(max(int(rounds), 2 * ROUNDS_PER_IDLE_SAMPLE)):
        for side in (number % 2, 1 - number % 2):
            binary = (old, new)[side]
            with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
                results = takeover(binary, folder, signal.SIGTERM)
                results |= takeover(binary, folder, signal.SIGKILL)
                if number % ROUNDS_PER_IDLE_SAMPLE == 0:
                    results |= idle(binary, folder)
            for name, value in results.items():
                samples[name][side].append(value)
    print(f"{'median (quartiles)':30}{'old':>30}{'new':>30}")
    for name, sides in samples.items():
        cells = ("{1:.1f} ({0:.1f} to {2:.1f})".format(*quantiles(it)) for it in sides)
        print(f"{name:30}" + "".join(f"{cell:>30}" for cell in cells))


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    main(*sys.argv[1:])
