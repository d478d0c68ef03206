// Reads a topic from offset 0 to its end, at both isolation levels. An offset out of range is an error.
// Prints "ISOLATION PARTITION OFFSET CRC32" for each record. Arguments: BOOTSTRAP TOPIC

import java.io.PrintWriter;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class Checksums {
    public static void main(String[] arguments) {
        try (var out = new PrintWriter(System.out)) {
            for (String isolation : List.of("read_committed", "read_uncommitted")) {
                read(arguments[0], arguments[1], isolation, out);
            }
        }
    }

    static void read(String bootstrap, String topic, String isolation, PrintWriter out) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap, "isolation.level", isolation,
            "auto.offset.reset", "none", "fetch.max.wait.ms", 50);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = consumer.partitionsFor(topic).stream()
                .map(info -> new TopicPartition(topic, info.partition())).toList();
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    var crc = new CRC32();
                    crc.update(record.value());
                    out.println(isolation + " " + record.partition() + " " + record.offset() + " " + crc.getValue());
                }
            }
        }
    }
}
