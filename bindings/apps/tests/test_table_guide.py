"""Runs the table guide's Kysely and Drizzle consumers."""

import re

import pytest

from support import ROOT, until

GUIDE = (ROOT / "../../docs/tables.md").read_text()

# What each fragment leaves to the application.
APPLICATIONS = {
    "kysely": """
const apply = (trx, row) => sql`update balances set cents = cents + ${row.cents}`.execute(trx)
""",
    "drizzle-orm": """
import { bigint, pgTable } from 'drizzle-orm/pg-core'
const columns = { id: bigint({ mode: 'bigint' }), cents: bigint({ mode: 'number' }) }
const events = pgTable('events', columns)
const apply = (tx, row) => tx.execute(sql`update balances set cents = cents + ${row.cents}`)
""",
}

# Fails as many transactions at their start as the pool has connections.
FAILING_BEGINS = """
let failures = 0
const query = pg.Client.prototype.query
pg.Client.prototype.query = function (statement, ...rest) {
  const mustFail = (statement.text ?? statement) === 'begin' && failures < pool.options.max
  if (!mustFail) return query.call(this, statement, ...rest)
  console.log(`begin ${++failures} fails`)
  return Promise.reject(new Error('the connection was lost'))
}
"""


def block(language, containing):
    blocks = re.findall(rf"^```{language}\n(.*?)^```", GUIDE, re.MULTILINE | re.DOTALL)
    (found,) = [it for it in blocks if containing in it]
    return found


@pytest.mark.parametrize("library", APPLICATIONS)
def test_every_shard_passes_empty_batches_and_lost_connections(start, postgres, library):
    postgres.query(block("sql", "create table balances"))
    setup, _ = block("js", "new pg.Pool").split("node.shards(")
    consumer = block("js", f"from '{library}'")
    # Inside the project, the program can import its dependencies.
    program = f"table-guide-{library}.mjs"
    (ROOT / program).write_text(setup + FAILING_BEGINS + APPLICATIONS[library] + consumer)

    process = start(f"node {program}", DATABASE_URL=postgres.url)
    process.expect("begin 10 fails")
    caught_up = "select count(*) from coordinator.shards where position = '2'"
    until(lambda: postgres.query(caught_up) == [8])
    assert postgres.query("select cents from balances") == [70]


# The first event's write waits until its batch has failed, and the retry is in progress.
LATE_BRANCH = """
let wake, late
async function apply(tx, row) {
  if (!late) {
    late = new Promise(resolve => (wake = resolve)).then(() => write(tx, row))
    await Promise.all([late, Promise.reject(new Error('a bug'))])
  }
  wake()
  await late.catch(() => {})
  await write(tx, row)
}
"""


def test_a_failed_drizzle_handlers_late_branch_applies_nothing(start, postgres):
    postgres.query(block("sql", "create table balances"))
    setup, _ = block("js", "new pg.Pool").split("node.shards(")
    application = APPLICATIONS["drizzle-orm"].replace("const apply", "const write")
    # Closing the connection would stop the branch too.
    consumer = block("js", "from 'drizzle-orm'").replace("release(true)", "release()")
    program = "table-guide-late-branch.mjs"
    (ROOT / program).write_text(setup + LATE_BRANCH + application + consumer)

    start(f"node {program}", DATABASE_URL=postgres.url)
    until(lambda: postgres.query("select cents from balances") != [0])
    caught_up = "select count(*) from coordinator.shards where position = '2'"
    until(lambda: postgres.query(caught_up) == [8])
    assert postgres.query("select cents from balances") == [70]
