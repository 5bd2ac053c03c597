// Every Express worker declares the same schedule, but each run happens in only one of them.
//
// Install `express` and this package, then run `node express-cluster.mjs`. Kill the worker that
// prints the reports, and another takes over.
import cluster from 'node:cluster'

import { connect } from 'coordinator-fleet'
import express from 'express'

const { DATABASE_URL = 'sqlite:fleet.db', PORT = 3000, WORKERS = 3 } = process.env

function onShutdown(listener) {
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, listener)
}

if (cluster.isPrimary) {
  const workers = Array.from({ length: Number(WORKERS) }, () => cluster.fork())
  onShutdown(() => workers.forEach(worker => worker.process.kill()))
} else {
  const node = await connect(DATABASE_URL, { group: 'shop', background: true })

  node.schedule('* * * * * *', { name: 'report' }, run => {
    console.log(`worker ${process.pid} ran the report due at ${run.due.toISOString()}`)
  })

  const app = express()
  app.get('/health', (request, response) => {
    const health = node.health()
    response.status(health.ready ? 200 : 503).json(health)
  })
  const server = app.listen(Number(PORT), '127.0.0.1', error => {
    if (error) throw error
    console.log(`worker ${process.pid} is listening on http://127.0.0.1:${server.address().port}`)
  })

  await new Promise(onShutdown)
  // Close the server first, because the requests in flight may still need the node.
  server.prependListener('request', (request, response) =>
    response.setHeader('connection', 'close'),
  )
  await new Promise(resolve => server.close(resolve))
  await node.close()
  cluster.worker.disconnect()
}
