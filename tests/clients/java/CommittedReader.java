import java.time.Duration;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * The Java client as a group member that reads committed records; see tests/clients/reader.py.
 *
 * CommittedReader.java BOOTSTRAP TOPIC
 */
public class CommittedReader {
    public static void main(String[] given) {
        String topic = given[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", given[0],
            "group.id", "readers of " + topic, "isolation.level", "read_committed",
            "auto.offset.reset", "earliest", "auto.commit.interval.ms", 500);
        var input = new Thread(Writer::awaitEnd);
        input.setDaemon(true);
        input.start();
        var strings = new StringDeserializer();
        try (var reader = new KafkaConsumer<String, String>(settings, strings, strings)) {
            reader.subscribe(List.of(topic));
            while (input.isAlive()) {
                for (var record : reader.poll(Duration.ofMillis(100))) {
                    System.out.println(record.partition() + " " + record.value());
                }
            }
        }
    }
}
