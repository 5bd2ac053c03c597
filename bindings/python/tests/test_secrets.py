"""What the package stores and logs about a failure."""

import logging
import subprocess
import sys

import pytest

from support import block_until, on, run_in_shell

FORGED = "a\nERROR forged\x1b[2J\x85"
ESCAPED = r"a\nERROR forged\u{1b}[2J\u{85}"


@on("sqlite")
def test_a_failed_jobs_secrets_are_not_stored(url, blocking):
    @blocking.schedule("@every 1s", name="backup")
    def backup(run):
        urls = ["postgres://app:hunter2@db", "https://api/v1?api_key=hunter2"]
        subprocess.run(["false", "hunter2", *urls], check=True)

    def history():
        return run_in_shell("coordinator schedule history backup --group test --json", url).stdout

    block_until(lambda: "CalledProcessError" in history())
    assert "'postgres://app:***@db', 'https://api/v1?api_key=***']" in history()
    assert "hunter2" not in history() + str(blocking.health())


@pytest.mark.skipif(sys.version_info < (3, 11), reason="exceptions have no notes")
def test_a_note_is_not_mistaken_for_a_stack_frame(blocking, caplog):
    @blocking.schedule("@every 1s", name="job")
    def job(run):
        error = ValueError()
        error.add_note('File "\x1b[2J\n  File "\x1b[2J')
        raise error

    block_until(lambda: "failed after" in caplog.text)
    blocking.close()
    text = "\n".join(map(logging.Formatter().format, caplog.records))
    assert r"\u{1b}[2J" in text and "\x1b" not in text


def test_notes_and_file_names_forge_no_lines(blocking, caplog):
    @blocking.schedule("@every 1s", name="job")
    def job(run):
        cause = SyntaxError("bad", (FORGED, 1, 1, "x"))
        cause.__notes__ = [FORGED, "ERROR forged"]
        raise KeyError(1) from cause

    block_until(lambda: "failed after" in caplog.text)
    blocking.close()
    text = "\n".join(map(logging.Formatter().format, caplog.records))
    assert ESCAPED in text and "\nERROR forged" not in text


@pytest.mark.parametrize("is_cause", [False, True])
def test_control_characters_are_escaped_in_logs(blocking, caplog, is_cause):
    @blocking.schedule("@every 1s", name="job")
    def job(run):
        if is_cause:
            raise KeyError(1) from ValueError(FORGED)
        raise ValueError(FORGED)

    block_until(lambda: "failed after" in caplog.text)
    blocking.close()
    text = "\n".join(map(logging.Formatter().format, caplog.records))
    assert f"\nValueError: {ESCAPED}\n" in text
    assert "\nERROR forged" not in text and "\x1b" not in text
    assert 'Traceback (most recent call last):\n  File "' in text
    assert any(record.exc_info for record in caplog.records)
