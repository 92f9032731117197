// @platformatic/kafka as a group member with default retries; see tests/clients/reader.py.
// An error of its stream ends the process.
//
// reader.js PACKAGE BOOTSTRAP TOPIC

'use strict'

const [library, bootstrap, topic] = process.argv.slice(2)
const { Consumer } = require(library)

async function main () {
  const consumer = new Consumer({
    clientId: 'reader',
    bootstrapBrokers: bootstrap.split(','),
    groupId: `readers-of-${topic}`,
    maxWaitTime: 500,
  })
  process.stdin.on('end', () => process.exit(0)).resume()
  const stream = await consumer.consume({ topics: [topic], mode: 'earliest' })
  for await (const message of stream) {
    console.log(`${message.partition} ${message.value}`)
  }
}

main()
