import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java client as producers and consumers; see tests/clients/pipeline.py.
 *
 * Pipeline.java BOOTSTRAP CLIENT...
 */
public record Pipeline(String bootstrap, Map<String, String> fields) {
    static final String VALUE = "x".repeat(100);

    public static void main(String[] given) {
        Thread.setDefaultUncaughtExceptionHandler((_, failure) -> fail(failure));
        for (String argument : Arrays.copyOfRange(given, 1, given.length)) {
            var pairs = Arrays.stream(argument.split(",")).map(it -> it.split("="));
            var fields = pairs.collect(Collectors.toMap(it -> it[0], it -> it[1]));
            var client = new Pipeline(given[0], fields);
            new Thread(fields.containsKey("rate") ? client::produce : client::consume).start();
        }
    }

    static void fail(Throwable failure) {
        failure.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static long nowUs() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }

    static void sleepUntil(long dueNs) {
        while (dueNs - System.nanoTime() > 0) {
            LockSupport.parkNanos(dueNs - System.nanoTime());
        }
    }

    long number(String field) {
        return Long.parseLong(fields.get(field));
    }

    void report(String what, int partition, long offset, long detail) {
        System.out.println(what + " " + fields.get("id") + " " + partition + " " + offset + " "
            + detail + " " + nowUs());
    }

    Map<String, Object> settings(String key, String field) {
        var settings = new HashMap<String, Object>(
            Map.of("bootstrap.servers", bootstrap, "client.id", fields.get("id")));
        if (number(field) != 0) {
            settings.put(key, fields.get(field));
        }
        return settings;
    }

    KafkaProducer<String, String> connect() {
        var strings = new StringSerializer();
        return new KafkaProducer<>(settings("linger.ms", "linger_ms"), strings, strings);
    }

    void produce() {
        var random = ThreadLocalRandom.current();
        var producer = connect();
        for (long dueNs = System.nanoTime();;) {
            boolean isHot = random.nextInt(100) < number("hot_percent");
            String key = isHot ? "hot" : "" + random.nextInt();
            long sentUs = nowUs();
            long errorMs = number("clock_ms") - random.nextLong(number("event_age_ms") + 1);
            var record = new ProducerRecord<>(fields.get("topic"), null, sentUs / 1000 + errorMs,
                key, VALUE);
            producer.send(record, (place, failure) -> {
                if (failure != null) {
                    fail(failure);
                }
                report("acked", place.partition(), place.offset(), sentUs);
            });
            switch (fields.get("after_record")) {
                case "flush" -> producer.flush();
                case "close" -> {
                    producer.close();
                    producer = connect();
                }
                default -> { }
            }
            dueNs = Math.max(dueNs + 1_000_000_000 / number("rate"), System.nanoTime());
            sleepUntil(dueNs);
        }
    }

    void consume() {
        var settings = settings("fetch.min.bytes", "min_bytes");
        settings.put("group.id", fields.get("id"));
        settings.put("auto.offset.reset", fields.get("start"));
        var strings = new StringDeserializer();
        var consumer = new KafkaConsumer<>(settings, strings, strings);
        consumer.subscribe(List.of(fields.get("topic")));
        for (long count = 0;;) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                long sleepMs = ++count > number("prompt_records") ? number("sleep_ms") : 0;
                report("got", record.partition(), record.offset(), sleepMs);
                sleepUntil(System.nanoTime() + sleepMs * 1_000_000);
            }
        }
    }
}
