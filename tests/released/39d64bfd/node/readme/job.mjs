import { connect } from 'coordinator-fleet'

const node = await connect(process.env.DATABASE_URL ?? 'sqlite:fleet.db', { group: 'billing' })
node.schedule('*/2 * * * * *', { name: 'report' }, async run => {
  console.log('report due at', run.due.toISOString())
})
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => node.close())
