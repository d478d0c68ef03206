import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The Java twin of bench/loads/commits.py, which describes the arguments, the input and the output. */
public class Commits {
    public static void main(String[] arguments) throws Exception {
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        for (int number = 0; number < Integer.parseInt(arguments[2]); number++) {
            Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "transactional.id", "java-" + number);
            producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
            producers.get(number).initTransactions();
        }
        var pool = Executors.newCachedThreadPool();
        try (Scanner input = new Scanner(System.in)) {
            while (input.hasNextInt()) {
                int records = input.nextInt(), partitions = input.nextInt();
                long until = System.nanoTime() + input.nextLong() * 1_000_000;
                List<Callable<List<Double>>> runs = new ArrayList<>();
                for (var producer : producers) runs.add(() -> commit(producer, arguments[1], records, partitions, until));
                List<Double> times = new ArrayList<>();
                for (var run : pool.invokeAll(runs)) times.addAll(run.get());
                Collections.sort(times);
                System.out.println(times.size() + " " + times.get(times.size() / 2));
            }
        } finally {
            pool.shutdown();
            producers.forEach(KafkaProducer::close);
        }
    }

    static List<Double> commit(KafkaProducer<byte[], byte[]> producer, String topic, int records, int partitions, long until) {
        List<Double> times = new ArrayList<>();
        byte[] value = new byte[100];
        do {
            producer.beginTransaction();
            for (int number = 0; number < records; number++) {
                producer.send(new ProducerRecord<>(topic, (times.size() + number) % partitions, null, value));
            }
            long began = System.nanoTime();
            producer.commitTransaction();
            times.add((System.nanoTime() - began) / 1e6);
        } while (System.nanoTime() < until);
        return times;
    }
}
