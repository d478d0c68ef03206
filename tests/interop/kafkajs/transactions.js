// The story of tests/interop/clients/transactions.py, with kafkajs. Prints the outcome as JSON.
'use strict'

const { Kafka, logLevel } = require('kafkajs')

const [bootstrap, source, target, name] = process.argv.slice(2)
const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING })

const read = async (topic, groupId, enough) => {
  const consumer = kafka.consumer({ groupId })
  const values = []
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  return new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => {
      values.push(message.value.toString())
      if (enough(values)) resolve(values)
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(reject)
  })
}

const producer = async () => {
  const made = kafka.producer({ transactionalId: name, idempotent: true, maxInFlightRequests: 1 })
  await made.connect()
  return made
}

const main = async () => {
  const values = await read(source, name, (some) => some.length === 10)
  const first = await producer()
  const copy = async (prefix, offset) => {
    const transaction = await first.transaction()
    const messages = values.map((value, at) => ({ value: prefix + value, partition: at % 2 }))
    await transaction.send({ topic: target, messages })
    const topics = [{ topic: source, partitions: [{ partition: 0, offset }] }]
    await transaction.sendOffsets({ consumerGroupId: name, topics })
    return transaction
  }
  await (await copy('aborted', '10')).abort()
  await (await copy('kept', '10')).commit()
  const zombie = await copy('zombie', '99')
  const last = await (await producer()).transaction()
  const fenced = await zombie.commit().then(
    () => '',
    (error) => String((error.cause ?? error).type)
  )
  await last.send({ topic: target, messages: [0, 1].map((partition) => ({ value: 'end', partition })) })
  await last.commit()
  const found = await read(target, `${name}-reader`, (some) => some.filter((value) => value === 'end').length === 2)
  process.stdout.write(JSON.stringify({ fenced, read: found }), () => process.exit(0))
}

main()
