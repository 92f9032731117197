import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.StreamsGroupDescription;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.KeyValueStore;

/**
 * A Kafka Streams application adds up numbers by key, exactly once, and is killed twice while more of
 * them are written, the first time with its local state: each total appears once, and is right.
 * Under the streams protocol (KIP-1071) a second process shares the tasks before, and takes all of
 * them over when the first is killed.
 *
 * Streams.java BOOTSTRAP classic|streams; with a folder behind it, this is the application. It ends
 * with its input.
 */
public class Streams {
    static final String SOURCE = "numbers-";
    static final String TARGET = "totals-";
    static final String APPLICATION = "adder-";
    /** The prefix of system properties that replace settings of the application. */
    static final String OVERRIDE = "streams.";
    static final int PARTITIONS = 3;
    static final int KEYS = 50;
    static final int PROGRESS = 3_000; // so many totals more before the next blow
    /** The changelog shrinks while the application works, and what is restored is what is left. */
    static final Map<String, String> COMPACTED_SOON = Map.of("min.cleanable.dirty.ratio", "0.01",
        "max.compaction.lag.ms", "1000", "segment.ms", "1000");
    static final int AHEAD = 20_000; // numbers that wait for the application at most
    static final long PATIENCE_S = 120;

    static String bootstrap;
    static String protocol;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        protocol = arguments[1];
        if (arguments.length > 2) {
            apply(arguments[2]);
            return;
        }
        Path folder = Files.createTempDirectory("thalweg-streams");
        Streams test = new Streams(folder);
        try {
            test.run();
        } catch (Throwable failure) {
            test.tellLogs();
            throw failure;
        } finally {
            test.writer.interrupt();
            for (Process one : test.started) {
                end(one);
            }
            delete(folder);
        }
    }

    // --- The application --------------------------------------------------------------------------

    static void apply(String folder) throws Exception {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(SOURCE + protocol)
            .map((none, number) -> new KeyValue<>("key " + Long.parseLong(number) % KEYS, number))
            .groupByKey()
            .aggregate(() -> "0 0", (key, number, total) -> add(total, number),
                Materialized.<String, String, KeyValueStore<Bytes, byte[]>>as("sums")
                    .withLoggingEnabled(COMPACTED_SOON))
            .toStream()
            .to(TARGET + protocol);
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", bootstrap,
            "application.id", APPLICATION + protocol,
            "processing.guarantee", "exactly_once_v2", "state.dir", folder,
            "commit.interval.ms", 100, "repartition.purge.interval.ms", 100,
            "statestore.cache.max.bytes", 0,
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class));
        // Of members of the streams protocol the broker decides.
        settings.putAll(protocol.equals("classic") ? Map.of("session.timeout.ms", 6_000)
            : Map.of("group.protocol", protocol));
        System.getProperties().stringPropertyNames().stream()
            .filter(name -> name.startsWith(OVERRIDE))
            .forEach(name -> settings.put(name.substring(OVERRIDE.length()),
                System.getProperty(name)));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setGlobalStateRestoreListener(new Restored());
        // Kafka's newer consumer can stop with "Cannot set a new position without a valid current
        // position" when a partition gets another leader.
        streams.setUncaughtExceptionHandler(thrown -> StreamThreadExceptionResponse.REPLACE_THREAD);
        streams.start();
        System.in.read();
        streams.close(Duration.ofSeconds(30));
    }

    /** How many numbers came, and their sum. */
    static String add(String total, String number) {
        String[] parts = total.split(" ");
        return Long.parseLong(parts[0]) + 1 + " "
            + (Long.parseLong(parts[1]) + Long.parseLong(number));
    }

    static class Restored implements StateRestoreListener {
        public void onRestoreStart(TopicPartition from, String store, long start, long end) {}

        public void onBatchRestored(TopicPartition from, String store, long end, long records) {}

        public void onRestoreEnd(TopicPartition from, String store, long records) {
            System.out.println("restored " + records + " of " + from);
        }
    }

    // --- The test ---------------------------------------------------------------------------------

    final Path folder;
    Path state;
    final Thread writer = new Thread(this::write);
    final List<List<String>> found = new ArrayList<>();
    final List<File> logs = new ArrayList<>();
    final List<Process> started = new ArrayList<>();
    Process application;
    volatile int totals;
    volatile boolean enough;
    volatile Throwable failure;
    volatile long written;

    Streams(Path folder) {
        this.folder = folder;
        this.state = folder.resolve("state");
        for (int key = 0; key < KEYS; key++) {
            found.add(new ArrayList<>());
        }
    }

    void run() throws Exception {
        try (Admin admin = Admin.create(settings()); KafkaConsumer<String, String> reader =
            new KafkaConsumer<>(settings(), new StringDeserializer(), new StringDeserializer())) {
            admin.createTopics(Stream.of(SOURCE, TARGET).map(topic -> new NewTopic(
                topic + protocol, Optional.of(PARTITIONS), Optional.empty())).toList()).all().get();
            reader.assign(partitions(TARGET));
            reader.seekToBeginning(partitions(TARGET));
            writer.start();
            start();
            await(reader, PROGRESS);
            if (protocol.equals("streams")) {
                share(reader);
            }
            end(application);
            delete(state);
            start();
            goOn(reader);
            long restored = restored(logs.size() - 1);
            check(restored >= KEYS, "the local state was gone, and " + restored + " restored");
            end(application);
            start();
            goOn(reader);
            enough = true;
            writer.join();
            await(reader, written);
            purged(admin);
            if (protocol.equals("streams")) {
                described(admin);
            }
            application.getOutputStream().close();
            check(application.waitFor(PATIENCE_S, TimeUnit.SECONDS), "it does not stop");
            if (protocol.equals("streams")) {
                deleted(admin);
            }
            reader.poll(Duration.ofMillis(500)).forEach(this::keep);
        }
        check(failure == null, "the writer failed: " + failure);
        verify();
        System.out.println("streams: PASSED (" + protocol + "): " + written + " numbers, "
            + restored(logs.size() - 2) + " and " + restored(logs.size() - 1)
            + " records of state restored after the kills");
    }

    /** Totals that the process before has left, and that were not read yet, are no progress. */
    void goOn(KafkaConsumer<String, String> reader) throws Exception {
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (tasks(logs.size() - 1) < PARTITIONS) {
            check(System.nanoTime() < until, "the application does not have its state again");
            await(reader, 0);
            reader.poll(Duration.ofMillis(100)).forEach(this::keep);
        }
        await(reader, totals + PROGRESS);
    }

    /** Another process takes over some tasks, and all when the first one is killed. */
    void share(KafkaConsumer<String, String> reader) throws Exception {
        Process first = application;
        state = folder.resolve("state-beside");
        start();
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (tasks(1) == 0) {
            check(System.nanoTime() < until, "the second process gets no task");
            check(first.isAlive(), "the first process ended");
            await(reader, totals + 1);
        }
        check(tasks(1) < PARTITIONS, "the second process has taken all tasks from the first");
        await(reader, totals + PROGRESS);
        end(first);
        await(reader, totals + PROGRESS);
        while (tasks(1) < PARTITIONS) {
            check(System.nanoTime() < until, "it has taken over only " + tasks(1) + " tasks");
            await(reader, totals + 1);
        }
    }

    static Map<String, Object> settings() {
        return new HashMap<>(Map.of("bootstrap.servers", bootstrap,
            "isolation.level", "read_committed"));
    }

    static List<TopicPartition> partitions(String topic) {
        List<TopicPartition> all = new ArrayList<>();
        for (int at = 0; at < PARTITIONS; at++) {
            all.add(new TopicPartition(topic + protocol, at));
        }
        return all;
    }

    /** As many as the test takes, and also while the application is away. */
    void write() {
        try (KafkaProducer<String, String> sender =
            new KafkaProducer<>(settings(), new StringSerializer(), new StringSerializer())) {
            while (!enough) {
                if (written > totals + AHEAD) {
                    Thread.sleep(1);
                    continue;
                }
                for (int slice = 0; slice < 20; slice++, written++) {
                    sender.send(new ProducerRecord<>(SOURCE + protocol,
                        (int) (written % PARTITIONS), null, "" + written), (none, thrown) -> failure = thrown == null ? failure : thrown);
                }
                sender.flush();
            }
        } catch (Throwable thrown) {
            failure = thrown;
        }
    }

    void start() throws IOException {
        File log = folder.resolve("log-" + logs.size()).toFile();
        logs.add(log);
        application = new ProcessBuilder(ProcessHandle.current().info().command().get(), "-Xmx256m",
            "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"), "Streams",
            bootstrap, protocol, state.toString()).redirectErrorStream(true).redirectOutput(log)
            .start();
        started.add(application);
    }

    static void end(Process one) throws InterruptedException {
        one.destroyForcibly().waitFor();
    }

    void await(KafkaConsumer<String, String> reader, long wanted) {
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (totals < wanted || found.stream().anyMatch(List::isEmpty)) {
            check(System.nanoTime() < until, "only " + totals + " of " + wanted + " totals");
            check(application.isAlive(), "the application ended");
            check(failure == null, "the writer failed: " + failure);
            reader.poll(Duration.ofMillis(100)).forEach(this::keep);
        }
    }

    void keep(ConsumerRecord<String, String> total) {
        found.get(Integer.parseInt(total.key().substring("key ".length()))).add(total.value());
        totals++;
    }

    /** Streams deletes what it has read of its repartition topic. */
    void purged(Admin admin) throws Exception {
        String repartition = APPLICATION + protocol + "-sums-repartition";
        List<TopicPartition> all = new ArrayList<>();
        for (int at = 0; at < PARTITIONS; at++) {
            all.add(new TopicPartition(repartition, at));
        }
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (offsets(admin, all, OffsetSpec.earliest()) < written) {
            check(System.nanoTime() < until, "records of the repartition topic stay");
            Thread.sleep(50);
        }
    }

    /** As administrators see the group, once it has forgotten members that were lost. */
    static void described(Admin admin) throws Exception {
        String group = APPLICATION + protocol;
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (true) {
            StreamsGroupDescription shown =
                admin.describeStreamsGroups(List.of(group)).all().get().get(group);
            int tasks = shown.members().stream()
                .flatMap(member -> member.assignment().activeTasks().stream())
                .mapToInt(task -> task.partitions().size()).sum();
            if (shown.groupState() == GroupState.STABLE && shown.members().size() == 1
                && tasks == 2 * PARTITIONS) {
                return;
            }
            check(System.nanoTime() < until, "the group is " + shown.groupState() + " with "
                + shown.members().size() + " members and " + tasks + " tasks");
            Thread.sleep(50);
        }
    }

    /** It can be deleted once its last member has left, or its time is over. */
    static void deleted(Admin admin) throws Exception {
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (true) {
            try {
                admin.deleteStreamsGroups(List.of(APPLICATION + protocol)).all().get();
                return;
            } catch (ExecutionException refused) {
                check(refused.getCause() instanceof GroupNotEmptyException, "" + refused);
                check(System.nanoTime() < until, "the group keeps its members");
                Thread.sleep(100);
            }
        }
    }

    static long offsets(Admin admin, List<TopicPartition> all, OffsetSpec which) throws Exception {
        return admin.listOffsets(all.stream().collect(Collectors.toMap(one -> one, one -> which)))
            .all().get().values().stream().mapToLong(one -> one.offset()).sum();
    }

    long restored(int start) throws IOException {
        return Pattern.compile("(?m)^restored (\\d+) of").matcher(Files.readString(
            logs.get(start).toPath())).results().mapToLong(one -> Long.parseLong(one.group(1)))
            .sum();
    }

    /** The tasks with state that a process has had. */
    long tasks(int start) throws IOException {
        return Pattern.compile("(?m)^restored \\d+ of (.*)").matcher(Files.readString(
            logs.get(start).toPath())).results().map(one -> one.group(1)).distinct().count();
    }

    /** Without a cache each number brings one total, so that the counts are 1, 2, 3 and so on. */
    void verify() {
        check(totals == written, totals + " totals of " + written + " numbers");
        for (int key = 0; key < KEYS; key++) {
            List<String> own = found.get(key);
            for (int at = 0; at < own.size(); at++) {
                check(own.get(at).startsWith(at + 1 + " "),
                    "total " + (at + 1) + " of key " + key + " is " + own.get(at));
            }
            long sum = 0;
            for (long number = key; number < written; number += KEYS) {
                sum += number;
            }
            check(own.get(own.size() - 1).endsWith(" " + sum),
                "key " + key + " ends with " + own.get(own.size() - 1) + ", not " + sum);
        }
    }

    static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise);
        }
    }

    void tellLogs() throws IOException {
        for (File log : logs) {
            System.out.println("| the end of " + log.getName() + ":");
            List<String> lines = Files.readAllLines(log.toPath());
            lines.subList(Math.max(0, lines.size() - 30), lines.size())
                .forEach(line -> System.out.println("| " + line));
        }
    }

    static void delete(Path folder) throws IOException {
        try (Stream<Path> all = Files.walk(folder)) {
            for (Path one : all.sorted(Comparator.reverseOrder()).toList()) {
                Files.delete(one);
            }
        }
    }
}
