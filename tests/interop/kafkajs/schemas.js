// Reads one record and writes one with a registry client: `node schemas.js JOB`. See ../test_schemas.py.
// The job has the client's name, the registry's url, a topic, a format, a schema, a value, and a record in hex.
// The output has the decoded record and the encoded value.

async function confluent({ url, topic, format, schema, descriptors, value }, record) {
  const lib = require("@confluentinc/schemaregistry");
  const client = new lib.SchemaRegistryClient({ baseURLs: [url] });
  const kind = { AVRO: "Avro", JSON: "Json", PROTOBUF: "Protobuf" }[format];
  const read = await new lib[`${kind}Deserializer`](client, lib.SerdeType.VALUE, {}).deserialize(topic, record);
  let settings = { useLatestVersion: true, autoRegisterSchemas: false, validate: true };
  if (format === "PROTOBUF") {
    const protobuf = require("@bufbuild/protobuf");
    const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
    const files = protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, "hex"));
    const registry = protobuf.createFileRegistry(files);
    settings = { autoRegisterSchemas: true, registry };
    value = protobuf.create(registry.getMessage("shop.Order"), value);
  } else {
    await client.register(`${topic}-value`, { schemaType: format, schema });
  }
  const serializer = new lib[`${kind}Serializer`](client, lib.SerdeType.VALUE, settings);
  return [read, await serializer.serialize(topic, value)];
}

async function kafkajs({ url, topic, format, schema, value }, record) {
  const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");
  const registry = new SchemaRegistry({ host: url });
  const read = await registry.decode(record);
  const { id } = await registry.register({ type: format, schema }, { subject: `${topic}-value` });
  if (id !== (await registry.getLatestSchemaId(`${topic}-value`))) throw new Error(`${id} is not the latest id`);
  return [read, await registry.encode(id, value)];
}

const job = JSON.parse(process.argv[2]);
({ confluent, kafkajs })[job.client](job, Buffer.from(job.record, "hex")).then(
  ([read, written]) => {
    if (Array.isArray(read.tags)) throw new Error("a map was read as a list");
    const plain = { item: read.item, quantity: Number(read.quantity) };
    console.log(JSON.stringify({ read: plain, written: written.toString("hex") }));
    process.exit(0);
  },
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
