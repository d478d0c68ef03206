// Kafka Streams with exactly_once_v2: copies NAME to NAME-copy, and counts its words in RocksDB into NAME-counts.
// Arguments: BOOTSTRAP NAME FOLDER HANG_AT. The program hangs after record number HANG_AT, inside a transaction.

import java.util.Properties;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

public class StreamsCount {
    public static void main(String[] arguments) {
        String name = arguments[1];
        var left = new AtomicInteger(Integer.parseInt(arguments[3]));
        var builder = new StreamsBuilder();
        var lines = builder.<String, String>stream(name);
        lines.to(name + "-copy");
        lines.groupBy((key, line) -> line.split(" ")[0])
                .count()
                .toStream()
                .mapValues((word, count) -> word + " " + count)
                .to(name + "-counts");
        lines.foreach((key, line) -> {
            if (left.decrementAndGet() == 0) {
                new Semaphore(0).acquireUninterruptibly();
            }
        });
        var settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", name);
        settings.put("state.dir", arguments[2]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        var streams = new KafkaStreams(builder.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
