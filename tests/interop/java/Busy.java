// Apache Kafka's Java client at its defaults: see tests/interop/clients/busy.py for what it does and prints.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Busy {
    static void consume(String bootstrap, String topic, int group) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic + "-" + group);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                for (var record : consumer.poll(Duration.ofMillis(500))) {
                    System.out.println("read " + group + " " + record.partition() + " " + record.value());
                }
                Thread.sleep(150 + 50 * group);
            }
        } catch (Exception error) {
            System.out.println("error " + error);
        }
    }

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0], topic = arguments[1];
        for (int group : List.of(0, 1, 2, 3)) {
            new Thread(() -> consume(bootstrap, topic, group)).start();
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; ; number++) {
                String value = String.valueOf(number);
                producer.send(new ProducerRecord<>(topic, number % 3, null, value), (sent, error) ->
                    System.out.println(error == null ? "acked " + sent.partition() + " " + value : "error " + error));
                Thread.sleep(20);
            }
        } catch (Exception error) {
            System.out.println("error " + error);
        }
    }
}
