import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { inspect, promisify } from 'node:util'

import { ClosedError, TimeoutError, UnavailableError } from 'coordinator-fleet'

import { aborted, gate, next, setting, test, unique, until } from './support/harness.mjs'
import { REDIS, useRedis, useSqlite } from './support/stores.mjs'

test('members see joins, announcements and departures', async t => {
  const a = await t.connect({ ttl: 5000 })
  const lists = a.watchMembers()
  const profile = { zone: 'east', weight: 2, metadata: { apiPort: '1' } }
  const b = await t.connect({ member: 'b', ttl: 5000, ...profile })
  await next(lists, list => list.length === 2)
  assert.deepEqual(
    a.members().find(it => it.id === 'b'),
    { id: 'b', ...profile },
  )
  b.announce({ apiPort: '2' })
  await next(lists, list => list.some(it => it.metadata.apiPort === '2'))
  await b.close()
  await next(lists, list => list.length === 1)
})

test('a closed node rejects requests but still reports its health', async t => {
  const node = await t.connect()
  await until(() => node.health().ready)
  await Promise.all([node.close(), node.close(), node.closed])
  await assert.rejects(node.lock('a'), ClosedError)
  await assert.rejects(node.publish('t', ''), ClosedError)
  await assert.rejects(node.subscribe('t'), ClosedError)
  assert.throws(() => node.election('e', assert.fail), ClosedError)
  assert.deepEqual([node.health().ready, node.health().draining], [false, true])
})

test('work that overruns a close is aborted, and its lock is not handed over early', async t => {
  const [a, b] = [await t.connect({ drainTimeout: 100 }), await t.connect()]
  const work = a.lock('a', async held => {
    const { signal } = held
    a.close()
    await Promise.all([a.closed, aborted(signal)])
    t.logs.push(`free: ${await b.tryLock('a', () => true)}`)
  })
  await assert.rejects(work, { name: 'LeaseLostError', reason: 'overran' })
  assert.ok(t.logs.includes('free: null'))
  await t.logged(/didn't close cleanly/)
  await assert.rejects(a.close(), TimeoutError)
})

test('`coordinator drain` closes the node', { needs: 'CLI' }, async t => {
  useSqlite(t)
  const node = await t.connect({ drainOnRequest: true, ttl: 5000 })
  await until(() => node.health().ready)
  const args = ['--backend', t.url, '--group', node.group, 'drain', node.id]
  await promisify(execFile)(setting('CLI'), args)
  await node.closed
})

test("`coordinator schedules` shows a schedule's description", { needs: 'CLI' }, async t => {
  useSqlite(t)
  const node = await t.connect()
  node.schedule('@daily', { name: 'job', description: 'Sends the invoices' }, () => {})
  const args = ['--backend', t.url, '--group', node.group, 'schedules']
  const list = () => promisify(execFile)(setting('CLI'), args)
  await until(async () => (await list()).stdout.includes('Sends the invoices'))
})

test('`coordinator status` shows a leader that keeps failing', { needs: 'CLI' }, async t => {
  useSqlite(t)
  const node = await t.connect()
  node.election('mailer', () => {
    throw new Error('no disk')
  })
  const args = ['--backend', t.url, '--group', node.group, 'status']
  const status = async (...flags) =>
    (await promisify(execFile)(setting('CLI'), [...args, ...flags])).stdout
  const { election, member, error } = await until(async () =>
    JSON.parse(await status('--json')).failing_leaders.find(it => it.failures > 1),
  )
  assert.deepEqual([election, member, error], ['mailer', node.id, 'Error: no disk'])
  assert.match(await status(), /mailer failed \d+ times/)
})

test('an unreachable store is reported without the password', async t => {
  const url = await fakeStore(t, socket => socket.destroy())
  const error = await t.connect({ url }).catch(it => it)
  assert.ok(error instanceof UnavailableError, error)
  assert.doesNotMatch(inspect([error, t.logs]), /hunter2/)
})

test('an aborted connect closes its socket', async t => {
  const [controller, disconnected] = [new AbortController(), gate()]
  const url = await fakeStore(t, socket => {
    socket
      .resume()
      .on('error', () => {})
      .on('close', disconnected.resolve)
    controller.abort()
  })
  await assert.rejects(t.connect({ url, signal: controller.signal }), { name: 'AbortError' })
  await disconnected
})

test('the credentials callback supplies a rotated password during close', REDIS, async t => {
  const [admin, user] = [await useRedis(t), unique()]
  let password = 'hunter2'
  await admin.acl('setuser', user, 'on', `>${password}`, '~*', '&*', '+@all')
  t.defer(() => admin.acl('deluser', user))
  const url = Object.assign(new URL(t.url), { username: user, password: '' })
  await (await t.connect({ url, credentials: () => password })).close()

  const node = await t.connect({ credentials: async () => ({ user, password }) })
  await node.lock('a', async () => {
    node.close()
    password = 'hunter3'
    await admin.acl('setuser', user, 'resetpass', `>${password}`)
    assert.ok((await admin.client('kill', 'user', user)) > 0)
    await until(async () => (await admin.client('list')).includes(`user=${user}`))
  })
  await node.closed
  assert.doesNotMatch(inspect([node, t.logs], { showHidden: true, depth: 9 }), /hunter/)
})

test('a broken credentials callback fails the connect', REDIS, async t => {
  await useRedis(t)
  await assert.rejects(t.connect({ credentials: () => assert.fail('vault is down') }), /vault is/)
  await t.logged(/credentials callback failed.*node\.test\.mjs/s)
  const error = await t.connect({ credentials: () => ({ token: 'hunter2' }) }).catch(it => it)
  assert.match(error.message, /must return a password/)
  assert.doesNotMatch(inspect([error, t.logs]), /hunter2/)
})

test('a logger only receives debug messages if `debug` is set', async t => {
  for (const debug of [false, true]) {
    const logger = {
      count: 0,
      error() {},
      warn() {},
      debug() {
        this.count++
      },
    }
    const node = await t.connect({ logger, debug })
    await new Promise(resolve => node.election('e', resolve))
    await node.close()
    assert.equal(logger.count > 0, debug)
  }
})

for (const [name, logger] of [
  ['is missing', 'undefined'],
  ['throws', '{ warn() { throw 1 }, error() { throw 1 } }'],
  ['rejects', '{ async warn() { throw 1 }, async error() { throw 1 } }'],
]) {
  test(`errors go to standard error if the logger ${name}`, async t => {
    const child = t.eval(`
      import { connect } from 'coordinator-fleet'
      const node = await connect('memory:', { group: 'test', logger: ${logger} })
      node.election('e', () => { node.close(); throw new Error('boom') })`)
    assert.equal(await child.exited, 0)
    assert.match(child.errors.join('\n'), /^coordinator error: .*boom/m)
    assert.deepEqual(child.lines, [])
  })

  test(`work is retried if standard error is unusable and the logger ${name}`, async t => {
    const child = t.eval(`
      import { connect } from 'coordinator-fleet'
      console.error = () => { throw new Error('open EBADF') }
      const node = await connect('memory:', { group: 'test', logger: ${logger} })
      let terms = 0
      node.election('e', () => {
        if (++terms === 1) throw new Error('boom')
        console.log('retried')
        node.close()
      })`)
    assert.equal(await child.exited, 0)
    assert.deepEqual(child.lines, ['retried'])
  })
}

async function fakeStore(t, onConnection) {
  const server = createServer(onConnection).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.defer(() => server.close())
  return `postgres://app:hunter2@127.0.0.1:${server.address().port}/app`
}
