import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java client as a writer of numbers; see tests/clients/writer.py.
 *
 * Writer.java BOOTSTRAP TOPIC PARTITIONS
 */
public class Writer {
    static final long PACE_NS = 10_000_000;
    static final String KEY_BYTES = System.getenv("KEY_BYTES");
    static final String KEY = KEY_BYTES == null ? "" : ".".repeat(Integer.parseInt(KEY_BYTES));

    static long micros() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }

    static void awaitEnd() {
        try {
            System.in.read();
        } catch (java.io.IOException ended) {
            // That is an end, too.
        }
    }

    static void tell(ProducerRecord<String, String> record, long sent, Exception failed) {
        if (failed != null) {
            failed.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        String times = micros() + (KEY_BYTES == null ? "" : " " + sent);
        System.out.println(record.partition() + " " + record.value() + " " + times);
    }

    public static void main(String[] given) throws Exception {
        String topic = given[1];
        int partitions = Integer.parseInt(given[2]);
        // By default a leader that says nothing is waited for 30 s, a machine that is gone 10 s,
        // and who leads is asked ever more rarely, up to once a second.
        Map<String, Object> settings = Map.of("bootstrap.servers", given[0],
            "request.timeout.ms", 1_000, "socket.connection.setup.timeout.ms", 1_000,
            "retry.backoff.max.ms", 100);
        if (System.getenv("DEFAULT_SETTINGS") != null) {
            settings = Map.of("bootstrap.servers", given[0]);
        }
        if (System.getenv("ACKS_ONE") != null) {
            settings = new HashMap<>(settings);
            settings.put("acks", "1");
        }
        var input = new Thread(Writer::awaitEnd);
        input.start();
        var strings = new StringSerializer();
        try (var sender = new KafkaProducer<String, String>(settings, strings, strings)) {
            long due = System.nanoTime();
            for (int number = 0; input.isAlive(); number++) {
                long sent = micros();
                for (int partition = 0; partition < partitions; partition++) {
                    var record = new ProducerRecord<>(topic, partition, KEY, "" + number);
                    sender.send(record, (place, failed) -> tell(record, sent, failed));
                }
                due += PACE_NS;
                Thread.sleep(Math.max(0, (due - System.nanoTime()) / 1_000_000));
            }
        }
    }
}
