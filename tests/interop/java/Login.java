// Tries the logins of tests/interop/logins.py with Kafka's Java client: a JSON list in, a JSON list of outcomes out.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.*;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.*;
import org.apache.kafka.common.serialization.*;

public class Login {
    record Token(String value, Set<String> scope, long lifetimeMs, String principalName, Long startTimeMs)
            implements OAuthBearerToken {}

    /** Gives the password of the JAAS entry as the token. */
    public static class Given implements AuthenticateCallbackHandler {
        private String token;

        public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {
            token = (String) entries.get(0).getOptions().get("password");
        }

        public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
            if (!(callbacks[0] instanceof OAuthBearerTokenCallback asked)) {
                throw new UnsupportedCallbackException(callbacks[0]);
            }
            long now = System.currentTimeMillis();
            asked.token(new Token(token, Set.of(), now + 3_600_000, "any", now));
        }

        public void close() {}
    }

    static Map<String, Object> settings(JsonNode login) throws Exception {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", login.get("address").asText());
        settings.put("security.protocol", login.get("protocol").asText());
        settings.put("ssl.truststore.type", "PEM");
        settings.put("ssl.truststore.location", login.get("ca").asText());
        if (login.hasNonNull("cert")) {
            settings.put("ssl.keystore.type", "PEM");
            settings.put("ssl.keystore.certificate.chain", Files.readString(Path.of(login.get("cert").asText())));
            settings.put("ssl.keystore.key", Files.readString(Path.of(login.get("key").asText())));
        }
        if (login.hasNonNull("mechanism")) {
            String mechanism = login.get("mechanism").asText();
            String module = Map.of("PLAIN", "plain.Plain", "OAUTHBEARER", "oauthbearer.OAuthBearer")
                    .getOrDefault(mechanism, "scram.Scram");
            settings.put("sasl.mechanism", mechanism);
            settings.put("sasl.jaas.config", "org.apache.kafka.common.security.%sLoginModule required username=%s password=%s;"
                    .formatted(module, login.get("user"), login.get("password")));
            if (mechanism.equals("OAUTHBEARER")) settings.put("sasl.login.callback.handler.class", Given.class);
        }
        return settings;
    }

    static String attempt(JsonNode login) throws Exception {
        var partition = new TopicPartition(login.get("topic").asText(), 0);
        String value = login.get("value").asText();
        long offset = -1;
        try (var producer = new KafkaProducer<>(settings(login), new StringSerializer(), new StringSerializer())) {
            producer.partitionsFor(partition.topic());
            for (JsonNode pause : login.get("pauses_ms")) {
                Thread.sleep(pause.asLong());
                offset = producer.send(new ProducerRecord<>(partition.topic(), value)).get().offset();
            }
        }
        var reading = settings(login);
        reading.put("fetch.max.wait.ms", 20);
        try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            return consumer.poll(Duration.ofSeconds(30)).iterator().next().value();
        }
    }

    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        List<String> outcomes = new ArrayList<>();
        for (JsonNode login : json.readTree(System.in)) {
            try {
                outcomes.add(attempt(login));
            } catch (Exception error) {
                outcomes.add(error + " / " + error.getCause());
            }
        }
        System.out.println(json.writeValueAsString(outcomes));
    }
}
