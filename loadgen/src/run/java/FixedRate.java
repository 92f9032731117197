import java.io.Reader;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalDouble;
import java.util.Properties;
import java.util.Random;
import java.util.StringJoiner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.DoubleStream;
import org.HdrHistogram.Recorder;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Apache's producers and a group of one consumer at a fixed rate. protocol.rs describes the
 * arguments, the phases and the output.
 */
public final class FixedRate {
    private static final long SECOND_NS = 1_000_000_000L;
    /**
     * The shortest sleep between sends. Waking for every record takes CPU time from a local broker.
     * A record is late by half of this on average, which counts as latency.
     */
    private static final long SLEEP_NS_MIN = 200_000;
    /** How long after the end of a schedule its overdue records are still sent. */
    private static final long GRACE_NS = 100_000_000;
    private static final long TIMEOUT_SECONDS = 60;
    private static final int KEY_BYTES = 10;

    private final String topic = System.getProperty("topic");
    private final long rate = Long.getLong("rate");
    private final int keys = Integer.getInteger("keys");
    /** The value of every record, whose first four bytes are replaced by the record's number. */
    private final byte[] content = new byte[Integer.getInteger("record.bytes")];

    /** Record n belongs to producer n modulo their count. */
    private final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    private final Map<String, List<Metric>> metrics = new HashMap<>();
    private final Recorder sent = new Recorder(2);
    private final Recorder published = new Recorder(2);
    private final Recorder received = new Recorder(2);
    private final CountDownLatch assigned = new CountDownLatch(1);
    private final Ledger ledger = new Ledger();
    private volatile Schedule schedule = new Schedule(0, 0, 0, rate);
    /** The number of records sent, as of the end of the last schedule. */
    private volatile int records;
    /** The sum of the consumer's positions. */
    private volatile long consumedOffsets;
    private volatile boolean isOver;
    private long collectedMs;
    private long requests;
    private long fetches;

    /** The records from `first` up to `end`, the first of which is due at `startNs`. */
    private record Schedule(int first, int end, long startNs, long rate) {
        long dueNs(int number) {
            return startNs + (number - first) * SECOND_NS / rate;
        }
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        for (var argument : arguments) {
            var pair = argument.split("=", 2);
            System.setProperty(pair[0], pair[1]);
        }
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
        for (var key : List.of("acks", "linger.ms", "batch.size", "enable.idempotence")) {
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
        for (var key : List.of("fetch.max.bytes", "max.partition.fetch.bytes")) {
            properties.put(key, System.getProperty(key));
        }
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<>(properties, bytes, bytes);
        addMetrics(consumer.metrics(), "consumer-fetch-manager-metrics");
        return consumer;
    }

    private void addProducer() throws Exception {
        var producer = producer();
        producer.partitionsFor(topic);
        addMetrics(producer.metrics(), "producer-metrics");
        producers.add(producer);
    }

    private void addMetrics(Map<MetricName, ? extends Metric> all, String group) {
        all.forEach((key, metric) -> {
            if (key.group().equals(group)) {
                metrics.computeIfAbsent(key.name(), name -> new ArrayList<>()).add(metric);
            }
        });
    }

    private void run() throws Exception {
        new Random(1).nextBytes(content);
        while (producers.size() < Integer.getInteger("producers")) {
            addProducer();
        }
        var consumer = consumer();
        var consuming = new Thread(() -> consume(consumer));
        consuming.start();
        if (!assigned.await(TIMEOUT_SECONDS, TimeUnit.SECONDS)) {
            throw new IllegalStateException("the consumer got no partitions");
        }
        try (var admin = Admin.create(connection())) {
            // Loading classes invalidates compiled code, so the first drain precedes the warm-up.
            drain(admin);
            runPhase(admin, Long.getLong("warm.up.seconds"), false);
            runPhase(admin, Long.getLong("seconds"), true);
            isOver = true;
            consuming.join();
            producers.forEach(KafkaProducer::close);
            admin.deleteConsumerGroups(List.of(topic)).all().get();
        }
        print(true, "verdict", ledger.verdict());
    }

    /** Runs a new schedule and drains it. The warm-up takes samples too, to compile that code. */
    private void runPhase(Admin admin, long seconds, boolean isMeasured) throws Exception {
        print(isMeasured, "begin", "null");
        int end = Math.toIntExact(records + rate * seconds);
        schedule = new Schedule(records, end, System.nanoTime(), rate);
        var producing = new Thread(this::produce);
        producing.start();
        for (long second = 1; second <= seconds; second++) {
            sleepUntil(schedule.startNs() + second * SECOND_NS);
            print(isMeasured, "second", sample());
        }
        print(isMeasured, "end", "null");
        producing.join();
        drain(admin);
        print(isMeasured, "rest", sample());
    }

    private static void print(boolean isWanted, String event, String json) {
        var line = "{\"" + event + "\":" + json + "}";
        if (isWanted) {
            System.out.println(line);
        }
    }

    /** Waits until all records are acknowledged and the consumer is at the end of the topic. */
    private void drain(Admin admin) throws Exception {
        producers.forEach(KafkaProducer::flush);
        var latest = new HashMap<TopicPartition, OffsetSpec>();
        for (var it : producers.get(0).partitionsFor(topic)) {
            latest.put(new TopicPartition(topic, it.partition()), OffsetSpec.latest());
        }
        var ends = admin.listOffsets(latest).all().get().values();
        long endOffsets = ends.stream().mapToLong(it -> it.offset()).sum();
        // With acks=1 the high watermarks may not cover all acknowledged records yet.
        long wanted = Math.max(endOffsets, records);
        long deadlineNs = System.nanoTime() + TIMEOUT_SECONDS * SECOND_NS;
        while (consumedOffsets < wanted && System.nanoTime() < deadlineNs) {
            Thread.sleep(5);
        }
        if (consumedOffsets < endOffsets) {
            throw new IllegalStateException("the consumer did not reach the end of the topic");
        }
    }

    private static void sleepUntil(long ns) {
        for (long left = ns - System.nanoTime(); left > 0; left = ns - System.nanoTime()) {
            LockSupport.parkNanos(Math.max(left, SLEEP_NS_MIN));
        }
    }

    private void produce() {
        // `send` copies the value before it returns, so one array serves all records.
        var value = ByteBuffer.wrap(content.clone());
        long deadlineNs = schedule.dueNs(schedule.end()) + GRACE_NS;
        int number = schedule.first();
        while (number < schedule.end() && System.nanoTime() < deadlineNs) {
            send(number, value);
            number++;
        }
        records = number;
    }

    private void send(int number, ByteBuffer value) {
        long dueNs = schedule.dueNs(number);
        sleepUntil(dueNs);
        var record = new ProducerRecord<>(topic, keyOf(number), value.putInt(0, number).array());
        producers.get(number % producers.size()).send(record, (metadata, error) -> {
            if (error != null) {
                fail(error);
            }
            published.recordValue(System.nanoTime() - dueNs);
            ledger.acknowledge(number, metadata.partition(), metadata.offset());
        });
        sent.recordValue(System.nanoTime() - dueNs);
    }

    /** Returns a record's key, a zero-padded decimal number like loadgen's, or null. */
    private byte[] keyOf(int number) {
        if (keys == 0) {
            return null;
        }
        var key = new byte[KEY_BYTES];
        int rest = (int) (hash(number) >>> 33) % keys;
        for (int at = KEY_BYTES - 1; at >= 0; at--) {
            key[at] = (byte) ('0' + rest % 10);
            rest /= 10;
        }
        return key;
    }

    /** Two rounds of Fibonacci hashing. */
    private static long hash(long value) {
        long once = value * 0x9E3779B97F4A7C15L;
        return (once ^ (once >>> 32)) * 0x9E3779B97F4A7C15L;
    }

    private void consume(KafkaConsumer<byte[], byte[]> consumer) {
        var positions = new long[Integer.getInteger("partitions")];
        try (consumer) {
            consumer.subscribe(List.of(topic));
            while (!isOver) {
                var polled = consumer.poll(Duration.ofMillis(100));
                long nowNs = System.nanoTime();
                long advance = 0;
                for (var record : polled) {
                    ledger.verify(record, nowNs);
                    advance += record.offset() + 1 - positions[record.partition()];
                    positions[record.partition()] = record.offset() + 1;
                }
                consumedOffsets += advance;
                if (assigned.getCount() > 0 && !consumer.assignment().isEmpty()) {
                    consumer.assignment().forEach(consumer::position);
                    assigned.countDown();
                }
            }
        }
    }

    /** Returns what was measured since the previous call, as JSON. */
    private String sample() {
        long collectedMsBefore = collectedMs;
        collectedMs = 0;
        for (var collector : ManagementFactory.getGarbageCollectorMXBeans()) {
            collectedMs += collector.getCollectionTime();
        }
        // This total includes Metadata requests, of which a producer sends one in five minutes.
        long requestsBefore = requests;
        requests = (long) metric("response-total").sum();
        long fetchesBefore = fetches;
        fetches = (long) metric("fetch-total").sum();
        return "{\"sent\":" + take(sent) + ",\"published\":" + take(published)
            + ",\"received\":" + take(received) + ",\"requests\":" + (requests - requestsBefore)
            + ",\"fetches\":" + (fetches - fetchesBefore)
            + ",\"gc_ms\":" + (collectedMs - collectedMsBefore)
            + ",\"queue_ms\":" + json(metric("record-queue-time-avg").average())
            + ",\"request_ms\":" + json(metric("request-latency-avg").average())
            + ",\"request_ms_max\":" + json(metric("request-latency-max").max()) + "}";
    }

    /** Empties a recorder, and returns its content as pairs of nanoseconds and count. */
    private static String take(Recorder recorder) {
        var pairs = new StringJoiner(",", "[", "]");
        for (var it : recorder.getIntervalHistogram().recordedValues()) {
            pairs.add("[" + it.getValueIteratedTo() + "," + it.getCountAtValueIteratedTo() + "]");
        }
        return pairs.toString();
    }

    /** Returns a metric of each client that has had samples for it. */
    private DoubleStream metric(String name) {
        var values = metrics.get(name).stream().mapToDouble(it -> (Double) it.metricValue());
        return values.filter(Double::isFinite);
    }

    private static String json(OptionalDouble value) {
        return value.isPresent() ? Double.toString(value.getAsDouble()) : "null";
    }

    /** Compares what is read with what was sent. Only `acknowledge` is thread-safe. */
    private final class Ledger {
        private final BitSet seen = new BitSet();
        /** The last number read, by partition and producer. */
        private final int[][] last =
            new int[Integer.getInteger("partitions")][Integer.getInteger("producers")];
        /** These sums are equal if each record was read at its acknowledged offset. */
        private final AtomicLong acknowledgedChecksum = new AtomicLong();
        private long readChecksum;
        private long read;
        private long duplicated;
        private long reordered;
        private long corrupt;

        private static long checksum(int number, int partition, long offset) {
            return hash(hash(hash(number) + partition) + offset);
        }

        void acknowledge(int number, int partition, long offset) {
            acknowledgedChecksum.addAndGet(checksum(number, partition, offset));
        }

        void verify(ConsumerRecord<byte[], byte[]> record, long nowNs) {
            read++;
            int number = numberOf(record);
            if (number < 0 || number >= schedule.end()) {
                corrupt++;
            } else if (seen.get(number)) {
                duplicated++;
            } else {
                seen.set(number);
                int producer = number % producers.size();
                if (last[record.partition()][producer] > number) {
                    reordered++;
                }
                last[record.partition()][producer] = number;
                readChecksum += checksum(number, record.partition(), record.offset());
                received.recordValue(Math.max(0, nowNs - schedule.dueNs(number)));
            }
        }

        /** Returns the number of a record, or -1 if its key or its value is not intact. */
        private int numberOf(ConsumerRecord<byte[], byte[]> record) {
            var value = record.value();
            if (value == null || value.length != content.length
                || !Arrays.equals(value, 4, value.length, content, 4, content.length)) {
                return -1;
            }
            int number = ByteBuffer.wrap(value).getInt();
            return Arrays.equals(record.key(), keyOf(number)) ? number : -1;
        }

        String verdict() {
            int lost = records - seen.get(0, records).cardinality();
            boolean isMisplaced = lost == 0 && readChecksum != acknowledgedChecksum.get();
            return "{\"acknowledged\":" + records + ",\"read_back\":" + read + ",\"lost\":" + lost
                + ",\"duplicated\":" + duplicated + ",\"reordered\":" + reordered
                + ",\"corrupt\":" + corrupt + ",\"misplaced\":" + (isMisplaced ? 1 : 0)
                + ",\"expired\":0,\"unpromised\":0,\"examples\":[]}";
        }
    }
}
