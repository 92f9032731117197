// Runs the cases of tests/nodes/secured.py with kafkajs; see tests/clients/security.py.

'use strict'

const fs = require('node:fs')
const readline = require('node:readline')
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, Partitioners, logLevel } = require('kafkajs')

const PACE_MS = 50
const POLL_MS = 100

function client(test) {
  const read = (path) => (path ? fs.readFileSync(path) : undefined)
  const ssl = { ca: read(test.ca), cert: read(test.certificate), key: read(test.key) }
  const sasl = {
    mechanism: test.mechanism.toLowerCase(),
    username: test.user,
    password: test.password,
    oauthBearerProvider: async () => ({ value: test.token }),
  }
  return new Kafka({
    brokers: test.bootstrap.split(','),
    clientId: test.client_id,
    logLevel: logLevel.NOTHING,
    connectionTimeout: 30_000,
    authenticationTimeout: 30_000,
    // The default of 10 s is longer than the tests' sessions.
    reauthenticationThreshold: 1_000,
    ssl: test.ca ? ssl : undefined,
    sasl: test.mechanism ? sasl : undefined,
    retry: retry(test),
  })
}

function retry(test) {
  return { retries: test.persistent ? 100 : 1, initialRetryTime: 100, maxRetryTime: 500 }
}

// kafkajs does not retry a login during which the broker was killed, so an application has to.
function isLoginInterrupted(test, error) {
  return test.persistent && /authentication failed: Connection error/.test(error.message)
}

async function produce(test) {
  const producer = client(test).producer({ createPartitioner: Partitioners.DefaultPartitioner })
  const send = (partition, value) =>
    producer
      .send({ topic: test.topic, messages: [{ partition, value }] })
      .catch((error) =>
        isLoginInterrupted(test, error) ? send(partition, value) : Promise.reject(error),
      )
  try {
    await producer.connect()
    let count = 0
    for (; count < test.records || (test.until && !fs.existsSync(test.until)); count++) {
      await send(count % test.partitions, `record-${count}${' '.repeat(test.padding)}`)
      if (test.until) await sleep(PACE_MS)
    }
    await send(0, `end-${count}`)
    return count
  } finally {
    await producer.disconnect()
  }
}

async function consume(test) {
  const consumer = client(test).consumer({
    groupId: test.group,
    maxWaitTimeInMs: POLL_MS,
    retry: retry(test),
  })
  const numbers = new Set()
  let count
  try {
    await consumer.connect()
    await consumer.subscribe({ topic: test.topic, fromBeginning: true })
    return await new Promise((resolve, reject) => {
      const eachMessage = async ({ message }) => {
        const [kind, number] = message.value.toString().trim().split('-')
        if (kind === 'end') count = Number(number)
        else numbers.add(number)
        if (numbers.size === count) resolve(count)
      }
      const start = () => consumer.run({ eachMessage }).catch(reject)
      consumer.on(consumer.events.CRASH, ({ payload: { restart, error } }) => {
        if (restart) return
        if (isLoginInterrupted(test, error)) start()
        else reject(error)
      })
      start()
    })
  } finally {
    await consumer.disconnect()
  }
}

async function run(test) {
  const outcome = await { produce, consume }[test.action](test).then(
    (records) => ({ records }),
    (error) => ({ error: `${error.name}: ${error.message}` }),
  )
  console.log(JSON.stringify({ id: test.id, ...outcome }))
}

readline
  .createInterface({ input: process.stdin })
  .on('line', (line) => run(JSON.parse(line)))
  .on('close', () => process.exit())
