"""A busy interpreter keeps its leases, and a hung one loses them."""

import pytest

from coordinator_fleet import Timeout
from support import DEADLINE, block_until, on

pytestmark = on("postgres")


def test_blocking_the_gil_for_two_ttls_keeps_the_leases(blocking, program):
    holder = program("stalls", "busy")
    holder.expect("^blocked")
    with pytest.raises(Timeout), blocking.lock("a", timeout=6):
        pass
    holder.resume()
    holder.expect("^kept")
    assert holder.wait() == 0


def test_a_hung_loop_loses_all_its_work_and_then_recovers(blocking, program):
    holder, taken = program("stalls", "hung"), set()
    holder.expect("^blocked")

    @blocking.election("leader")
    @blocking.shards("orders", count=1)
    @blocking.schedule("@every 1s", name="job")
    def work(lease):
        taken.add(type(lease))
        lease.wait_for_drain()

    with blocking.lock("a", timeout=DEADLINE):
        block_until(lambda: len(taken) == 3)
    holder.resume()
    holder.expect("^canceled")
    blocking.close()
    holder.expect("^recovered")
    assert holder.wait() == 0
    assert "stall limit" in holder.output
