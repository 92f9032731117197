import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Two producers under faults, with Apache's client. Only the idempotent one passes.
 *
 * thalweg run --nodes 3 --topic numbers:1 --fault kill -- java Failover idempotent
 */
public class Failover {
    static final String SERVERS = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
    static final String TOPIC = "numbers";
    static final Duration WRITE_TIME = Duration.ofSeconds(20);
    /** The last record. All others are acknowledged before it, so no duplicate follows it. */
    static final String END = "end";

    public static void main(String[] arguments) throws InterruptedException {
        switch (String.join(" ", arguments)) {
            case "idempotent" -> anIdempotentProducerWritesEachRecordOnce();
            case "without_retries" -> aProducerWithoutRetriesDeliversEveryRecord();
            default -> throw new IllegalArgumentException("expected idempotent or without_retries");
        }
    }

    static void anIdempotentProducerWritesEachRecordOnce() throws InterruptedException {
        try (var producer = producer(Map.of("enable.idempotence", true))) {
            int count = writeNumbers(producer);
            write(producer, END);

            List<Integer> numbers = readNumbers();
            if (!numbers.equals(IntStream.range(0, count).boxed().toList())) {
                throw new AssertionError("wrote " + count + " records, but read " + numbers);
            }
        }
    }

    static void aProducerWithoutRetriesDeliversEveryRecord() throws InterruptedException {
        try (var producer = producer(Map.of("enable.idempotence", false, "retries", 0))) {
            writeNumbers(producer);
        }
    }

    static Producer<String, String> producer(Map<String, Object> settings) {
        var config = new HashMap<>(settings);
        config.put("bootstrap.servers", SERVERS);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    /** Writes 0, 1, 2 and so on, and returns how many it wrote. */
    static int writeNumbers(Producer<String, String> producer) throws InterruptedException {
        System.out.println("writing");
        int count = 0;
        for (long start = System.nanoTime(); System.nanoTime() - start < WRITE_TIME.toNanos(); ) {
            write(producer, Integer.toString(count++));
            Thread.sleep(20);
        }
        System.out.println("wrote " + count + " records");
        return count;
    }

    static void write(Producer<String, String> producer, String value) throws InterruptedException {
        try {
            producer.send(new ProducerRecord<>(TOPIC, value)).get();
        } catch (ExecutionException failure) {
            throw new AssertionError("delivery failed: " + failure.getCause());
        }
    }

    static List<Integer> readNumbers() {
        var config = Map.<String, Object>of(
                "bootstrap.servers", SERVERS, "auto.offset.reset", "earliest");
        var strings = new StringDeserializer();
        var numbers = new ArrayList<Integer>();
        try (var consumer = new KafkaConsumer<>(config, strings, strings)) {
            consumer.assign(List.of(new TopicPartition(TOPIC, 0)));
            while (true) {
                var records = consumer.poll(Duration.ofMinutes(1));
                if (records.isEmpty()) {
                    throw new AssertionError("no record after the first " + numbers.size());
                }
                for (var record : records) {
                    if (record.value().equals(END)) {
                        return numbers;
                    }
                    numbers.add(Integer.valueOf(record.value()));
                }
            }
        }
    }
}
