// Apache Flink copies NAME to NAME-copy through its exactly-once sink.
// Arguments: BOOTSTRAP NAME FOLDER HANG_AT NAMING [CHECKPOINT]. The job hangs after record number HANG_AT, inside a
// transaction. NAMING is the sink's strategy for transactional ids. The job starts from CHECKPOINT if one is given.

import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

public class FlinkCopy {
    static final AtomicInteger LEFT = new AtomicInteger();

    static void pass(String line, Collector<String> out) throws InterruptedException {
        out.collect(line);
        if (LEFT.decrementAndGet() == 0) {
            Thread.sleep(Long.MAX_VALUE);
        }
    }

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0], name = arguments[1];
        LEFT.set(Integer.parseInt(arguments[3]));
        var settings = new Configuration();
        for (String key : List.of("rest.address", "rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host")) {
            settings.setString(key, "127.0.0.1");
        }
        settings.setString("execution.checkpointing.interval", "1s");
        settings.setString("execution.checkpointing.dir", "file://" + arguments[2]);
        // A restart inside the process would hide an error of the broker.
        settings.setString("restart-strategy.type", "none");
        if (arguments.length > 5) {
            settings.setString("execution.state-recovery.path", arguments[5]);
        }
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(bootstrap)
                .setTopics(name)
                .setGroupId(name)
                .setValueOnlyDeserializer(new SimpleStringSchema());
        var records = KafkaRecordSerializationSchema.builder()
                .setTopic(name + "-copy")
                .setValueSerializationSchema(new SimpleStringSchema());
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(bootstrap)
                .setRecordSerializer(records.build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(name)
                .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[4]))
                // Flink's default of one hour is above the limit of a broker, also of Apache Kafka.
                .setProperty("transaction.timeout.ms", "900000");
        var job = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        job.fromSource(source.build(), WatermarkStrategy.noWatermarks(), "lines")
                .flatMap(FlinkCopy::pass)
                .returns(String.class)
                .sinkTo(sink.build());
        job.execute();
    }
}
