import java.io.Reader;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.StringJoiner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.HdrHistogram.Recorder;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Apache's producer and consumer at a fixed rate. The settings are system properties.
 *
 * <p>Record n is due at start + n / rate, and all its latencies count from then, so a stall shows
 * in every record that it delayed. The output is one JSON line per event; mod.rs reads them.
 */
public final class FixedRate {
    private static final long SECOND_NS = 1_000_000_000L;
    private static final long JOIN_TIMEOUT_SECONDS = 60;
    /** How long after the end of the schedule all records must be acknowledged and received. */
    private static final long DRAIN_TIMEOUT_SECONDS = 60;

    private final String topic = System.getProperty("topic");
    private final long rate = Long.getLong("rate");
    private final long warmUpSeconds = Long.getLong("warm.up.seconds");
    private final long seconds = Long.getLong("seconds");
    private final int records = Math.toIntExact(rate * (warmUpSeconds + seconds));
    /** The value of every record, whose first four bytes are replaced by the record's number. */
    private final byte[] content = new byte[Integer.getInteger("record.bytes")];

    private final Recorder sent = new Recorder(2);
    private final Recorder published = new Recorder(2);
    private final Recorder received = new Recorder(2);
    private final CountDownLatch assigned = new CountDownLatch(1);
    private final CountDownLatch unacknowledged = new CountDownLatch(records);
    private volatile long startNs;
    private volatile boolean isOver;
    private long collectedMs;

    // Only the consumer's thread uses these until it has ended.
    private final BitSet seen = new BitSet(records);
    private final Map<Integer, Integer> lastOfPartition = new HashMap<>();
    private long read;
    private long duplicated;
    private long reordered;
    private long corrupt;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        new FixedRate().run();
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private static Properties connection() throws Exception {
        var properties = new Properties();
        var file = System.getProperty("command.config");
        if (file != null) {
            try (Reader reader = Files.newBufferedReader(Path.of(file))) {
                properties.load(reader);
            }
        }
        properties.put("bootstrap.servers", System.getProperty("bootstrap.servers"));
        return properties;
    }

    private static KafkaProducer<byte[], byte[]> producer() throws Exception {
        var properties = connection();
        for (var key : List.of("acks", "linger.ms", "batch.size")) {
            properties.put(key, System.getProperty(key));
        }
        // The client's metrics then cover about the last second.
        properties.put("metrics.sample.window.ms", "250");
        properties.put("metrics.num.samples", "4");
        var bytes = new ByteArraySerializer();
        return new KafkaProducer<>(properties, bytes, bytes);
    }

    private KafkaConsumer<byte[], byte[]> consumer() throws Exception {
        var properties = connection();
        properties.put("group.id", topic);
        properties.put("auto.offset.reset", "earliest");
        var bytes = new ByteArrayDeserializer();
        return new KafkaConsumer<>(properties, bytes, bytes);
    }

    private void run() throws Exception {
        new Random(1).nextBytes(content);
        var consumer = consumer();
        var consuming = new Thread(() -> consume(consumer));
        consuming.start();
        try (var producer = producer()) {
            producer.partitionsFor(topic);
            if (!assigned.await(JOIN_TIMEOUT_SECONDS, TimeUnit.SECONDS)) {
                fail(new IllegalStateException("the consumer got no partitions"));
            }
            startNs = System.nanoTime();
            new Thread(() -> produce(producer)).start();
            for (long second = 1; second <= warmUpSeconds + seconds; second++) {
                if (second == warmUpSeconds + 1) {
                    System.out.println("{\"begin\":null}");
                }
                sleepUntil(startNs + second * SECOND_NS);
                // The warm-up also runs this code, so that its compilation is not measured.
                var sample = sample(producer);
                if (second > warmUpSeconds) {
                    System.out.println("{\"second\":" + sample + "}");
                }
            }
            System.out.println("{\"end\":null}");
            if (!unacknowledged.await(DRAIN_TIMEOUT_SECONDS, TimeUnit.SECONDS)) {
                fail(new IllegalStateException("records are still not acknowledged"));
            }
            consuming.join(TimeUnit.SECONDS.toMillis(DRAIN_TIMEOUT_SECONDS));
            isOver = true;
            consuming.join();
            System.out.println("{\"rest\":" + sample(producer) + "}");
        }
        try (var admin = Admin.create(connection())) {
            admin.deleteConsumerGroups(List.of(topic)).all().get();
        }
        System.out.println("{\"verdict\":{\"acknowledged\":" + records + ",\"read_back\":" + read
            + ",\"lost\":" + (records - seen.cardinality()) + ",\"duplicated\":" + duplicated
            + ",\"reordered\":" + reordered + ",\"corrupt\":" + corrupt
            + ",\"misplaced\":0,\"expired\":0,\"unpromised\":0,\"examples\":[]}}");
    }

    private long dueNs(int number) {
        return startNs + number * SECOND_NS / rate;
    }

    private static void sleepUntil(long ns) {
        for (long left = ns - System.nanoTime(); left > 0; left = ns - System.nanoTime()) {
            LockSupport.parkNanos(left);
        }
    }

    private void produce(KafkaProducer<byte[], byte[]> producer) {
        // `send` copies the value before it returns, so one array serves all records.
        var value = ByteBuffer.wrap(content.clone());
        for (int number = 0; number < records; number++) {
            long dueNs = dueNs(number);
            sleepUntil(dueNs);
            value.putInt(0, number);
            producer.send(new ProducerRecord<>(topic, value.array()), (metadata, error) -> {
                if (error != null) {
                    fail(error);
                }
                published.recordValue(System.nanoTime() - dueNs);
                unacknowledged.countDown();
            });
            sent.recordValue(System.nanoTime() - dueNs);
        }
    }

    private void consume(KafkaConsumer<byte[], byte[]> consumer) {
        try (consumer) {
            consumer.subscribe(List.of(topic));
            while (!isOver && read - duplicated - corrupt < records) {
                var polled = consumer.poll(Duration.ofMillis(100));
                long nowNs = System.nanoTime();
                polled.forEach(record -> verify(record, nowNs));
                if (assigned.getCount() > 0 && !consumer.assignment().isEmpty()) {
                    consumer.assignment().forEach(consumer::position);
                    assigned.countDown();
                }
            }
        }
    }

    private void verify(ConsumerRecord<byte[], byte[]> record, long nowNs) {
        read++;
        var value = record.value();
        boolean isIntact = value != null && value.length == content.length
            && Arrays.equals(value, 4, value.length, content, 4, content.length);
        int number = isIntact ? ByteBuffer.wrap(value).getInt() : -1;
        if (number < 0 || number >= records) {
            corrupt++;
        } else if (seen.get(number)) {
            duplicated++;
        } else {
            seen.set(number);
            var last = lastOfPartition.put(record.partition(), number);
            if (last != null && last > number) {
                reordered++;
            }
            received.recordValue(Math.max(0, nowNs - dueNs(number)));
        }
    }

    /** Returns the latencies and the collector's time since the previous call, as JSON. */
    private String sample(KafkaProducer<byte[], byte[]> producer) {
        long before = collectedMs;
        collectedMs = 0;
        for (var collector : ManagementFactory.getGarbageCollectorMXBeans()) {
            collectedMs += collector.getCollectionTime();
        }
        return "{\"sent\":" + take(sent) + ",\"published\":" + take(published)
            + ",\"received\":" + take(received) + ",\"gc_ms\":" + (collectedMs - before)
            + ",\"queue_ms\":" + metric(producer, "record-queue-time-avg")
            + ",\"request_ms\":" + metric(producer, "request-latency-avg")
            + ",\"request_ms_max\":" + metric(producer, "request-latency-max") + "}";
    }

    /** Empties a recorder, and returns its content as pairs of nanoseconds and count. */
    private static String take(Recorder recorder) {
        var pairs = new StringJoiner(",", "[", "]");
        for (var it : recorder.getIntervalHistogram().recordedValues()) {
            pairs.add("[" + it.getValueIteratedTo() + "," + it.getCountAtValueIteratedTo() + "]");
        }
        return pairs.toString();
    }

    /** Returns a metric of the producer, or null if it has had no samples. */
    private static Double metric(KafkaProducer<byte[], byte[]> producer, String name) {
        for (var entry : producer.metrics().entrySet()) {
            var key = entry.getKey();
            if (key.name().equals(name) && key.group().equals("producer-metrics")) {
                var value = (Double) entry.getValue().metricValue();
                return Double.isFinite(value) ? value : null;
            }
        }
        throw new IllegalStateException("the producer has no metric " + name);
    }
}
