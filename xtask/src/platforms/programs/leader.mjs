// The README's election, in Node.
import { writeSync } from 'node:fs'
import { connect } from 'coordinator-fleet'

// Under Wine, `console` can't write to a Unix pipe.
const print = (/** @type {string} */ line) => writeSync(1, `${line}\n`)

const logger = { error: print, warn: print }
const node = await connect('sqlite:fleet.db', { group: 'billing', logger })
node.election('scheduler', async term => {
  for await (const _ of term.every(1000)) print(`running due jobs with token ${term.token}`)
})
process.once('SIGINT', () => node.close())
