// Runs the image by Testcontainers for Node.js until the input ends.

'use strict'

const { once } = require('node:events')
const { KafkaContainer } = require('@testcontainers/kafka')

async function main () {
  // Podman 4.3 lists the image's exposed port as published, and the module waits until it is.
  const container = await new KafkaContainer('thalweg:8.0.0').withExposedPorts(9092).start()
  console.log(`${container.getHost()}:${container.getMappedPort(9093)}`)
  await once(process.stdin.resume(), 'end')
  await container.stop()
}

main()
