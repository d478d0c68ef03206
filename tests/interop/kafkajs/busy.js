// kafkajs at its defaults: see tests/interop/clients/busy.py for what it does and prints.
'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka } = require('kafkajs')

const [bootstrap, topic] = process.argv.slice(2)
// Its default logger writes to the standard output.
const logCreator = () => ({ log }) => console.error(JSON.stringify(log))
const kafka = new Kafka({ brokers: bootstrap.split(','), logCreator })
const fail = (error) => console.log(`error ${error}`)

const produce = async () => {
  const producer = kafka.producer()
  await producer.connect()
  for (let number = 0; ; number++) {
    await producer.send({ topic, messages: [{ partition: number % 3, value: String(number) }] })
    console.log(`acked ${number % 3} ${number}`)
    await sleep(20)
  }
}

const consume = async (group) => {
  const consumer = kafka.consumer({ groupId: `${topic}-${group}` })
  // After a retriable error the consumer starts again by itself, and the program sees nothing.
  consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || fail(payload.error))
  await consumer.connect()
  await consumer.subscribe({ topics: [topic] })
  await consumer.run({
    eachBatch: async ({ batch }) => {
      for (const message of batch.messages) console.log(`read ${group} ${batch.partition} ${message.value}`)
      await sleep(150 + 50 * group)
    },
  })
}

for (const loop of [produce(), ...[0, 1, 2, 3].map(consume)]) loop.catch(fail)
