// Tries the logins of tests/interop/logins.py with kafkajs: a JSON list in, a JSON list of outcomes out.
'use strict'

const { readFileSync } = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, logLevel } = require('kafkajs')

function client(login) {
  const [ca, cert, key] = [login.ca, login.cert, login.key].map((name) => (name ? readFileSync(name) : undefined))
  return new Kafka({
    brokers: [login.address],
    logLevel: logLevel.NOTHING,
    connectionTimeout: 20000,
    reauthenticationThreshold: 1000,
    retry: { retries: 1, initialRetryTime: 10 },
    ssl: login.protocol.endsWith('SSL') && { ca, cert, key },
    sasl: login.mechanism && {
      mechanism: login.mechanism,
      username: login.user,
      password: login.password,
      oauthBearerProvider: async () => ({ value: login.password }),
    },
  })
}

async function attempt(login) {
  const { topic, value } = login
  const producer = client(login).producer()
  const consumer = client(login).consumer({ groupId: value, maxWaitTimeInMs: 20, retry: { retries: 10 } })
  try {
    await producer.connect()
    for (const pause of login.pauses_ms) {
      await sleep(pause)
      await producer.send({ topic, messages: [{ value }] })
    }
    await consumer.subscribe({ topic, fromBeginning: true })
    return await new Promise((resolve, reject) => {
      const eachMessage = async ({ message }) => `${message.value}` === value && resolve(value)
      consumer.run({ autoCommit: false, eachMessage }).catch(reject)
    })
  } catch (error) {
    return `${error.name}: ${error.message}`
  } finally {
    await Promise.all([producer.disconnect(), consumer.disconnect()])
  }
}

Promise.all(JSON.parse(readFileSync(0)).map(attempt)).then((outcomes) => {
  process.stdout.write(JSON.stringify(outcomes), () => process.exit())
})
