import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * The Java members of late_heartbeats.py. Each line of the input is `join`, `leave` or `poll`, and
 * is answered with the partitions of each member, as JSON.
 *
 * Owners.java BOOTSTRAP TOPIC
 */
public class Owners {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0],
            "group.id", arguments[1], "group.protocol", "consumer", "request.timeout.ms", 2_000);
        List<KafkaConsumer<String, String>> members = new ArrayList<>();
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String command; (command = commands.readLine()) != null;) {
            switch (command) {
                case "join" -> {
                    var text = new StringDeserializer();
                    members.add(new KafkaConsumer<>(settings, text, text));
                    members.getLast().subscribe(List.of(arguments[1]));
                }
                case "leave" -> members.removeFirst().close();
                case "poll" -> members.forEach(member -> member.poll(Duration.ofMillis(20)));
                default -> throw new IllegalArgumentException(command);
            }
            System.out.println(members.stream()
                .map(member -> member.assignment().stream().map(TopicPartition::partition).toList())
                .toList());
        }
    }
}
