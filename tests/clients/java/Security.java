import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs the cases of tests/nodes/secured.py with the Java client; see tests/clients/security.py. All
 * security settings are in `properties`. The further action `tool` runs one of Apache's tools.
 */
public class Security {
    static final ObjectMapper JSON = new ObjectMapper();
    static final int PACE_MS = 50;
    static final int POLL_MS = 100;

    /** Presents the JAAS option `token` unchecked, so that bad tokens reach the broker. */
    public static class FixedToken implements AuthenticateCallbackHandler {
        record Token(String value, Set<String> scope, long lifetimeMs, String principalName,
            Long startTimeMs) implements OAuthBearerToken {}

        private String text;

        @Override
        public void configure(Map<String, ?> all, String name, List<AppConfigurationEntry> jaas) {
            text = (String) jaas.get(0).getOptions().get("token");
        }

        @Override
        public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
            if (!(callbacks[0] instanceof OAuthBearerTokenCallback callback)) {
                throw new UnsupportedCallbackException(callbacks[0]);
            }
            long now = System.currentTimeMillis();
            callback.token(new Token(text, Set.of(), now + 3_600_000, "client", now));
        }

        @Override
        public void close() {}
    }

    static Map<String, Object> settings(JsonNode test, Map<String, Object> defaults) {
        Map<String, Object> settings = new HashMap<>(defaults);
        settings.put("bootstrap.servers", test.get("bootstrap").asText());
        settings.put("client.id", test.get("client_id").asText());
        settings.put("metric.reporters", "");
        test.get("properties").properties()
            .forEach(it -> settings.put(it.getKey(), it.getValue().asText()));
        return settings;
    }

    static void produce(JsonNode test, ObjectNode outcome) throws Exception {
        String topic = test.get("topic").asText();
        String until = test.get("until").asText();
        String padding = " ".repeat(test.get("padding").asInt());
        var producer = new KafkaProducer<>(settings(test, Map.of("linger.ms", 0)),
            new StringSerializer(), new StringSerializer());
        try {
            int count = 0;
            while (count < test.get("records").asInt()
                    || !until.isEmpty() && !Files.exists(Path.of(until))) {
                int partition = count % test.get("partitions").asInt();
                String value = "record-" + count++ + padding;
                producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
                Thread.sleep(until.isEmpty() ? 0 : PACE_MS);
            }
            producer.send(new ProducerRecord<>(topic, 0, null, "end-" + count)).get();
            outcome.put("records", count).put("throttle_ms", throttleMs(producer.metrics()));
        } finally {
            producer.close(Duration.ZERO);
        }
    }

    static void consume(JsonNode test, ObjectNode outcome) {
        var settings = settings(test, Map.of("group.id", test.get("group").asText(),
            "auto.offset.reset", "earliest", "enable.auto.commit", false,
            "fetch.max.wait.ms", POLL_MS));
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of(test.get("topic").asText()));
            Set<String> numbers = new HashSet<>();
            int count = -1;
            while (numbers.size() != count) {
                for (var record : consumer.poll(Duration.ofMillis(POLL_MS))) {
                    String[] words = record.value().strip().split("-");
                    if (words[0].equals("end")) {
                        count = Integer.parseInt(words[1]);
                    } else {
                        numbers.add(words[1]);
                    }
                }
            }
            consumer.commitSync();
            outcome.put("records", count).put("throttle_ms", throttleMs(consumer.metrics()));
        }
    }

    static int throttleMs(Map<MetricName, ? extends Metric> metrics) {
        return metrics.values().stream()
            .filter(metric -> metric.metricName().name().endsWith("-throttle-time-max"))
            .mapToInt(metric -> ((Double) metric.metricValue()).intValue()).max().orElse(0);
    }

    /** Runs one tool at a time, because they share the standard streams. */
    static synchronized void tool(JsonNode test, ObjectNode outcome) throws Exception {
        String[] arguments = JSON.treeToValue(test.get("arguments"), String[].class);
        outcome.put("output", Tools.tool(test.get("class").asText()).alone(arguments)
            .input(test.get("input").asText()).run().whatever());
    }

    static ObjectNode run(JsonNode test) {
        ObjectNode outcome = JSON.createObjectNode().put("id", test.get("id").asInt());
        try {
            switch (test.get("action").asText()) {
                case "produce" -> produce(test, outcome);
                case "consume" -> consume(test, outcome);
                default -> tool(test, outcome);
            }
        } catch (Throwable problem) {
            outcome.put("error", problem + ", caused by " + problem.getCause());
        }
        return outcome;
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream output = System.out;
        System.setOut(new PrintStream(Tools.output, true));
        System.setErr(new PrintStream(Tools.output, true));
        Exit.setExitProcedure(Tools::end);
        Exit.setHaltProcedure(Tools::end);
        Exit.setShutdownHookAdder((name, hook) -> Tools.hooks.add(hook));
        for (String line; (line = input.readLine()) != null;) {
            JsonNode test = JSON.readTree(line);
            new Thread(() -> output.println(run(test))).start();
        }
        Runtime.getRuntime().halt(0);
    }
}
