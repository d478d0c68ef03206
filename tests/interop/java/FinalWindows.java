// The final windows of Kafka Streams. Reads one case a line: KIND SIZE EVERY GRACE, and then KEY:TIME for each record.
// Prints one line a case, with KEY:START:END:NUMBERS for each window. NUMBERS are the places of its records.
// Arguments: FOLDER, and the milliseconds for which the store keeps sessions longer than by default.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Properties;
import java.util.StringJoiner;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.TopologyTestDriver;
import org.apache.kafka.streams.kstream.EmitStrategy;
import org.apache.kafka.streams.kstream.KGroupedStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.SessionWindows;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.Windowed;
import org.apache.kafka.streams.state.SessionStore;

public class FinalWindows {
    static Duration longerRetention;

    public static void main(String[] arguments) throws Exception {
        longerRetention = millis(arguments[1]);
        var settings = new Properties();
        settings.put("application.id", "windows");
        settings.put("state.dir", arguments[0]);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // Otherwise closed windows leave only once a second of the wall clock.
        settings.put(StreamsConfig.InternalConfig.EMIT_INTERVAL_MS_KSTREAMS_WINDOWED_AGGREGATION, 0L);
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            System.out.println(finalWindows(line.split(" "), settings));
        }
    }

    static String finalWindows(String[] words, Properties settings) {
        var builder = new StreamsBuilder();
        var found = new StringJoiner(" ");
        windowed(builder.<String, String>stream("events").groupByKey(), words)
                .toStream()
                .foreach((key, numbers) ->
                        found.add(key.key() + ":" + key.window().start() + ":" + key.window().end() + ":" + numbers));
        try (var driver = new TopologyTestDriver(builder.build(), settings)) {
            var text = Serdes.String().serializer();
            var events = driver.createInputTopic("events", text, text);
            for (int number = 0; number + 4 < words.length; number++) {
                String[] record = words[number + 4].split(":");
                events.pipeInput(record[0], String.valueOf(number), Long.parseLong(record[1]));
            }
        }
        return found.toString();
    }

    static KTable<Windowed<String>, String> windowed(KGroupedStream<String, String> events, String[] words) {
        Duration size = millis(words[1]), every = millis(words[2]), grace = millis(words[3]);
        if (words[0].equals("session")) {
            var store = Materialized.<String, String, SessionStore<Bytes, byte[]>>as("sessions")
                    .withRetention(size.plus(grace).plus(longerRetention));
            return events.windowedBy(SessionWindows.ofInactivityGapAndGrace(size, grace))
                    .emitStrategy(EmitStrategy.onWindowClose())
                    .reduce((some, more) -> some + "," + more, store);
        }
        return events.windowedBy(TimeWindows.ofSizeAndGrace(size, grace).advanceBy(every))
                .emitStrategy(EmitStrategy.onWindowClose())
                .reduce((some, more) -> some + "," + more);
    }

    static Duration millis(String word) {
        return Duration.ofMillis(Long.parseLong(word));
    }
}
