"""The fixture that pytest finds through the package's entry point."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .testing import Sandbox


@pytest.fixture
def coordinator() -> Iterator[Sandbox]:
    """Make every Coordinator node use a new memory store during the test."""
    from .testing import Sandbox

    with Sandbox() as sandbox:
        yield sandbox
