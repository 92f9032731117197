import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;

import com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.utils.Utils;

/**
 * Reports what Apache's Admin client sees, for tests that change a cluster in another way. Each
 * line of the input is a query, and gets one line of JSON, so that one virtual machine serves all.
 *
 * Observer.java BOOTSTRAP CLIENT_PROPERTIES
 */
public class Observer {
    public static void main(String[] arguments) throws Exception {
        Properties properties = Utils.loadProps(arguments[1]);
        properties.put("bootstrap.servers", arguments[0]);
        ObjectMapper json = new ObjectMapper();
        try (Admin admin = Admin.create(properties); Scanner input = new Scanner(System.in)) {
            while (input.hasNextLine()) {
                Object result;
                try {
                    result = query(admin, input.nextLine().split(" "));
                } catch (ExecutionException error) {
                    result = error.getCause().getClass().getSimpleName();
                }
                System.out.println("result " + json.writeValueAsString(result));
            }
        }
    }

    static Object query(Admin admin, String[] words) throws Exception {
        String name = words[1];
        return switch (words[0]) {
            case "topic-config" -> config(admin, ConfigResource.Type.TOPIC, name, words[2]);
            case "broker-config" -> config(admin, ConfigResource.Type.BROKER, name, words[2]);
            case "replica-counts" -> admin.describeTopics(List.of(name)).allTopicNames().get()
                .get(name).partitions().stream().map(it -> it.replicas().size()).toList();
            case "start-offset" -> {
                TopicPartition partition = new TopicPartition(name, Integer.parseInt(words[2]));
                yield admin.listOffsets(Map.of(partition, OffsetSpec.earliest()))
                    .partitionResult(partition).get().offset();
            }
            case "committed" -> {
                Map<Integer, Long> offsets = new TreeMap<>();
                admin.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get()
                    .forEach((at, commit) -> offsets.put(at.partition(), commit.offset()));
                yield offsets.values();
            }
            case "has-group" ->
                admin.listGroups().all().get().stream().anyMatch(it -> it.groupId().equals(name));
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    static List<Object> config(Admin admin, ConfigResource.Type type, String name, String key)
            throws Exception {
        ConfigResource resource = new ConfigResource(type, name);
        var entry = admin.describeConfigs(List.of(resource)).all().get().get(resource).get(key);
        return List.of(entry.value(), entry.source());
    }
}
