// The story of tests/interop/clients/transactions.py, with Apache Kafka's Java client. Prints the outcome as JSON.

import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Transactions {
    static final List<String> VALUES = new ArrayList<>();
    static String bootstrap, source, target, name;

    static KafkaConsumer<String, String> consumer() {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", bootstrap, "group.id", name, "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "isolation.level", "read_committed");
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    static KafkaProducer<String, String> producer() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", name);
        var made = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        made.initTransactions();
        return made;
    }

    static void copy(KafkaProducer<String, String> producer, KafkaConsumer<?, ?> member, String prefix, long offset) {
        producer.beginTransaction();
        for (int at = 0; at < VALUES.size(); at++) {
            producer.send(new ProducerRecord<>(target, at % 2, null, prefix + VALUES.get(at)));
        }
        producer.flush();
        var offsets = Map.of(new TopicPartition(source, 0), new OffsetAndMetadata(offset));
        producer.sendOffsetsToTransaction(offsets, member.groupMetadata());
    }

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        source = arguments[1];
        target = arguments[2];
        name = arguments[3];
        String fenced = "";
        try (var member = consumer(); var first = producer()) {
            member.subscribe(List.of(source));
            while (VALUES.size() < 10) {
                member.poll(Duration.ofMillis(200)).forEach(record -> VALUES.add(record.value()));
            }
            copy(first, member, "aborted", 10);
            first.abortTransaction();
            copy(first, member, "kept", 10);
            first.commitTransaction();
            copy(first, member, "zombie", 99);
            try (var second = producer()) {
                try {
                    first.commitTransaction();
                } catch (KafkaException error) {
                    fenced = error.toString();
                }
                second.beginTransaction();
                second.send(new ProducerRecord<>(target, 0, null, "end"));
                second.send(new ProducerRecord<>(target, 1, null, "end"));
                second.commitTransaction();
            }
        }
        List<String> read = new ArrayList<>();
        try (var reader = consumer()) {
            reader.assign(List.of(new TopicPartition(target, 0), new TopicPartition(target, 1)));
            while (Collections.frequency(read, "end") < 2) {
                reader.poll(Duration.ofMillis(200)).forEach(record -> read.add(record.value()));
            }
        }
        System.out.println(new ObjectMapper().writeValueAsString(Map.of("fenced", fenced, "read", read)));
    }
}
