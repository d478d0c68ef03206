import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Java's clients for bench/loads/watchers.py, which describes the output.
 * Arguments: bootstrap, topic to write, topic to read, partitions, records a second.
 */
public class Watcher {
    /** On Linux this is the clock of Python's time.monotonic. */
    static double now() {
        return System.nanoTime() / 1e9;
    }

    static void report(String role, int partition, double sent) {
        System.out.println(role + " " + partition + " " + sent + " " + now());
    }

    static void consume(Properties shared, String topic) {
        Properties settings = new Properties();
        settings.putAll(shared);
        settings.put("group.id", "java");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                report("consumer", record.partition(), Double.parseDouble(record.value()));
            }
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        // Each retry would be a warning.
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "error");
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        new Thread(() -> consume(settings, arguments[2])).start();
        int partitions = Integer.parseInt(arguments[3]);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int partition = 0; ; partition = (partition + 1) % partitions) {
            double sent = now();
            producer.send(new ProducerRecord<>(arguments[1], partition, null, "-"), (stored, error) -> {
                if (error == null) {
                    report("producer", stored.partition(), sent);
                } else {
                    error.printStackTrace();
                }
            });
            Thread.sleep(1000 / Integer.parseInt(arguments[4]));
        }
    }
}
