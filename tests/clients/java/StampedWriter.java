import java.util.ArrayList;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java client as a writer of compressed numbers; see tests/clients/stamped_writer.py.
 *
 * StampedWriter.java BOOTSTRAP TOPIC FIRST
 */
public class StampedWriter {
    static final List<String> CODECS = List.of("gzip", "snappy", "lz4", "zstd");
    static final long PACE_MS = 100;
    static final byte[] PADDING = ".".repeat(300).getBytes();

    static void report(ProducerRecord<String, String> record, RecordMetadata place,
        Exception failure) {
        if (failure != null) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        System.out.println(record.partition() + " " + record.value() + " " + place.offset() + " "
            + record.timestamp());
    }

    public static void main(String[] given) throws Exception {
        var strings = new StringSerializer();
        List<KafkaProducer<String, String>> producers = new ArrayList<>();
        for (String codec : CODECS) {
            // The delivery timeout lets it wait for the promotion of its topic.
            Map<String, Object> settings = Map.of("bootstrap.servers", given[0],
                "compression.type", codec, "linger.ms", 300, "delivery.timeout.ms", 300_000);
            producers.add(new KafkaProducer<>(settings, strings, strings));
        }
        var input = new Thread(Writer::awaitEnd);
        input.setDaemon(true);
        input.start();
        for (long number = Long.parseLong(given[2]); input.isAlive(); number++) {
            for (int partition = 0; partition < CODECS.size(); partition++) {
                var record = new ProducerRecord<String, String>(given[1], partition,
                    System.currentTimeMillis() - 60_000, null, "" + number);
                record.headers().add("number", ("" + number).getBytes()).add("padding", PADDING);
                producers.get(partition).send(record,
                    (place, failure) -> report(record, place, failure));
            }
            Thread.sleep(PACE_MS);
        }
        producers.forEach(KafkaProducer::close);
    }
}
