// The story of tests/interop/test_share_groups.py, with Apache Kafka's share consumer. Prints each delivery.

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public class ShareWorker {
    public static void main(String[] arguments) {
        String name = arguments[1];
        int left = Integer.parseInt(arguments[2]);
        Map<String, Object> settings = new HashMap<>(Map.of(
                "bootstrap.servers", arguments[0], "group.id", name, "share.acknowledgement.mode", "explicit",
                "share.acquire.mode", arguments[3], "max.poll.records", 3));
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(name));
            boolean renewed = false;
            while (left > 0) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    // The next poll hands a renewed record out again.
                    if (record.value().equals("slow") && !renewed) {
                        renewed = true;
                        consumer.acknowledge(record, AcknowledgeType.RENEW);
                        continue;
                    }
                    short count = record.deliveryCount().orElseThrow();
                    System.out.println(record.value() + " " + count);
                    left--;
                    boolean fails = record.value().equals("poison") || record.value().equals("flaky") && count == 1;
                    AcknowledgeType type = record.value().equals("bad") ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
                    consumer.acknowledge(record, fails ? AcknowledgeType.RELEASE : type);
                }
                consumer.commitSync().values().forEach(error -> error.ifPresent(cause -> { throw cause; }));
            }
        }
    }
}
