import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;

import org.apache.kafka.clients.admin.AddRaftVoterOptions;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.RaftVoterEndpoint;
import org.apache.kafka.clients.admin.RemoveRaftVoterOptions;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Uuid;

/**
 * UnregisterBroker, AddRaftVoter and RemoveRaftVoter in version 0, for a node that does not exist.
 *
 * Voters.java BOOTSTRAP
 */
public class Voters {
    static final int ABSENT = 7000;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0],
            "client.id", "golden-1-0", "enable.metrics.push", false);
        Optional<String> cluster = Optional.of("another");
        Set<RaftVoterEndpoint> endpoints = Set.of(new RaftVoterEndpoint("CONTROLLER", "absent", 1));
        try (Admin admin = Admin.create(settings)) {
            print(admin.unregisterBroker(ABSENT).all());
            print(admin.addRaftVoter(ABSENT, Uuid.randomUuid(), endpoints,
                new AddRaftVoterOptions().setClusterId(cluster)).all());
            print(admin.removeRaftVoter(ABSENT, Uuid.randomUuid(),
                new RemoveRaftVoterOptions().setClusterId(cluster)).all());
        }
    }

    static void print(KafkaFuture<Void> result) throws InterruptedException {
        try {
            result.get();
        } catch (ExecutionException refused) {
            System.out.println(refused.getCause());
        }
    }
}
