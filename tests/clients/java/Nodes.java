import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.LogTruncationException;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Apache's command line tools against three nodes on this machine, of which one is killed and comes
 * back: what they then say of replicas, leaders and the quorum.
 *
 * Nodes.java THALWEG FOLDER [PART...]; the brokers end with this process, as their input does.
 */
public class Nodes {
    static final int COUNT = 3;
    static final Process[] NODES = new Process[COUNT];
    static final List<String> ADDRESSES = new ArrayList<>();
    static final List<String> PEERS = new ArrayList<>();
    static final Duration PATIENCE = Duration.ofSeconds(30);
    static String thalweg;
    static String folder;

    static final List<Tools.Named> PARTS = List.of(
        new Tools.Named("topics", Nodes::topics),
        new Tools.Named("quorum", Nodes::quorum),
        new Tools.Named("records", Nodes::records),
        new Tools.Named("groups", Nodes::groups),
        new Tools.Named("reassignment", Nodes::reassignment),
        new Tools.Named("missing", Nodes::missing),
        new Tools.Named("again", Nodes::again),
        new Tools.Named("truncation", Nodes::truncation));

    static void topics() throws Exception {
        Tools.topic("--create", "--topic", "all", "--partitions", "3", "--replication-factor", "3")
            .says("Created topic all");
        Tools.topic("--create", "--topic", "pair", "--replica-assignment", "2000:3000")
            .says("Created topic pair");
        Tools.topic("--create", "--topic", "single", "--replica-assignment", "3000",
            "--config", "min.insync.replicas=1").says("Created topic single");
        Tools.topic("--create", "--topic", "more", "--replication-factor", "4")
            .fails("(?i)replication factor");
        Tools.topic("--create", "--topic", "more", "--replica-assignment", "1000:7").fails("7");
        // Each node leads one.
        Tools.topic("--describe", "--topic", "all").says("ReplicationFactor: 3")
            .says("Leader: 1000\tReplicas: 1000,\\d000,\\d000\tIsr: \\d000,\\d000,\\d000")
            .says("Leader: 2000\tReplicas: 2000,").says("Leader: 3000\tReplicas: 3000,");
        Tools.topic("--describe", "--topic", "pair").says("Leader: 2000\tReplicas: 2000,3000");
        for (String lack : LACKS) {
            Tools.topic("--describe", lack).saysNothing();
        }
    }

    static final List<String> LACKS = List.of("--under-replicated-partitions",
        "--under-min-isr-partitions", "--unavailable-partitions");

    static void quorum() throws Exception {
        quorum("--status").says("LeaderId: +\\d000").says("MaxFollowerLag: +\\d+\n")
            .says("CurrentVoters: .*\"id\": 1000.*").says("CurrentVoters: .*\"id\": 2000.*")
            .says("CurrentVoters: .*\"id\": 3000.*").says("CurrentObservers: +\\[\\]");
        String row = "(?m)^\\d000 +\t\\S+\t[1-9]\\d* +\t\\d+ +\t[1-9]\\d+ +\t-?\\d+ +\t";
        Matcher rows = Pattern.compile(row + "(Leader|Follower)")
            .matcher(quorum("--replication").says(row + "Leader").text());
        Tools.check(rows.results().count() == COUNT, "not three nodes with their metadata's end");
    }

    static Tools.Result quorum(String what) throws Exception {
        return Tools.tool(Tools.TOOLS + "MetadataQuorumCommand").with("describe", what).run();
    }

    static void records() throws Exception {
        String lines = "";
        for (int at = 0; at < 100; at++) {
            lines += "value " + at + "\n";
        }
        Tools.tool(Tools.TOOLS + "ConsoleProducer").with("--topic", "all", "--command-property",
            "acks=all", "--command-property", "partitioner.class="
            + "org.apache.kafka.clients.producer.RoundRobinPartitioner").input(lines).run()
            .saysNothing();
        Tools.tool(Tools.TOOLS + "ProducerPerformance").alone("--topic", "all", "--num-records",
            "10000", "--record-size", "100", "--throughput", "-1", "--command-property",
            "bootstrap.servers=" + Tools.bootstrap, "acks=all").run().says("10000 records sent");
        Tools.check(records("all") == 10100, records("all") + " records, not 10100");
    }

    static int records(String topic) throws Exception {
        String told = Tools.tool(Tools.TOOLS + "GetOffsetShell").with("--topic", topic).run().text();
        Matcher ends = Pattern.compile(topic + ":\\d+:(\\d+)").matcher(told);
        return ends.results().mapToInt(end -> Integer.parseInt(end.group(1))).sum();
    }

    static void groups() throws Exception {
        consume("before", 10100);
        String all = "all +\\d +(\\d+) +\\1 +0 ";
        Tools.group("--describe", "--group", "before").says(all);
        Tools.group("--describe", "--group", "before", "--state").says("\\(\\d000\\).*Empty");
    }

    static void consume(String group, int records) throws Exception {
        Tools.tool(Tools.TOOLS + "consumer.ConsoleConsumer").with("--topic", "all", "--group", group,
            "--from-beginning", "--max-messages", "" + records, "--timeout-ms", "30000").run()
            .says("value 99\n").says("Processed a total of " + records + " messages");
    }

    /** Replicas are added, also to a topic on one node. tests/nodes/moves.py removes some. */
    static void reassignment() throws Exception {
        reassign("pair", "2000, 3000", "--execute").says("Successfully started");
        Tools.tool(REASSIGN).with("--list").run().says("No partition reassignments found");
        Tools.topic("--create", "--topic", "grown", "--replica-assignment", "3000")
            .says("Created topic grown");
        reassign("grown", "1000, 2000, 3000", "--execute").says("Successfully started");
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(30);
        String done = "Reassignment of partition grown-0 is completed";
        while (!reassign("grown", "1000, 2000, 3000", "--verify").text().contains(done)) {
            Tools.check(System.nanoTime() < until, "the reassignment does not end");
        }
        Tools.topic("--describe", "--topic", "grown")
            .says("Replicas: 1000,2000,3000\tIsr: \\d000,\\d000,\\d000");
        reassign("grown", "1000, 7", "--execute").fails("Unknown broker id 7");
    }

    static final String REASSIGN = Tools.TOOLS + "reassign.ReassignPartitionsCommand";

    static Tools.Result reassign(String topic, String replicas, String what) throws Exception {
        Path file = Path.of(folder, "reassignment.json");
        Files.writeString(file, "{\"version\": 1, \"partitions\": [{\"topic\": \"" + topic
            + "\", \"partition\": 0, \"replicas\": [" + replicas + "]}]}");
        return Tools.tool(REASSIGN).with("--reassignment-json-file", file.toString(), what).run();
    }

    /** The third is killed: it led, and says nothing of its end. */
    static void missing() throws Exception {
        NODES[2].destroyForcibly().waitFor();
        await("--unavailable-partitions", "Topic: single\tPartition: 0\tLeader: none");
        await("--under-replicated-partitions", "Topic: all\tPartition: 2\tLeader: [12]000");
        Tools.topic("--describe", "--under-replicated-partitions")
            .says("Topic: all\tPartition: 0\tLeader: 1000\t.*\tIsr: [12]000,[12]000\t")
            .says("Topic: pair\tPartition: 0\tLeader: 2000\t.*\tIsr: 2000\tElr: 3000\t");
        Tools.topic("--describe", "--under-min-isr-partitions").says("Topic: pair")
            .lacks("Topic: all");
        Tools.topic("--describe", "--at-min-isr-partitions").says("Topic: all")
            .lacks("Topic: pair");
        elect("unclean", "single", "0").fails("(?i)eligible");
        elect("preferred", "all", "2").fails("(?i)preferred");
        consume("meanwhile", 10100);
        quorum("--status").says("LeaderId: +[12]000");
    }

    static void again() throws Exception {
        start(2);
        for (String lack : LACKS) {
            await(lack, "^$");
        }
        elect("preferred", "all", "2").says("all-2");
        Tools.topic("--describe", "--topic", "all").says("Partition: 2\tLeader: 3000\t");
        Tools.tool(Tools.TOOLS + "LeaderElectionCommand").with("--election-type", "preferred",
            "--all-topic-partitions").run().text();
        Tools.check(records("all") == 10100, records("all") + " records, not 10100");
    }

    /** A consumer that has read more of a former leader than is left is told so (KIP-320). */
    static void truncation() throws Exception {
        var place = new TopicPartition("all", 2);
        var strings = new StringDeserializer();
        Map<String, Object> settings =
            Map.of("bootstrap.servers", Tools.bootstrap, "auto.offset.reset", "none");
        try (var reader = new KafkaConsumer<>(settings, strings, strings)) {
            reader.assign(List.of(place));
            long end = reader.endOffsets(List.of(place)).get(place);
            reader.seek(place, end - 1);
            var epoch = reader.poll(PATIENCE).iterator().next().leaderEpoch();
            // The present leader has records at these offsets: only their epoch tells them apart.
            Tools.tool(Tools.TOOLS + "ConsoleProducer").with("--topic", "all", "--command-property",
                "partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner")
                .input("later\n".repeat(60)).run().saysNothing();
            reader.seek(place, new OffsetAndMetadata(end + 1, epoch, ""));
            try {
                throw new AssertionError("it reads on: " + reader.poll(PATIENCE).count());
            } catch (LogTruncationException told) {
                long at = told.divergentOffsets().get(place).offset();
                Tools.check(at == end, "the logs part at " + end + ", not at " + at);
            }
        }
    }

    static Tools.Result elect(String kind, String topic, String partition) throws Exception {
        return Tools.tool(Tools.TOOLS + "LeaderElectionCommand").with("--election-type", kind,
            "--topic", topic, "--partition", partition).run();
    }

    /** Until partitions with this lack are told of so. */
    static void await(String lack, String pattern) throws Exception {
        long until = System.nanoTime() + TimeUnit.SECONDS.toNanos(30);
        String told;
        do {
            told = Tools.topic("--describe", lack).text();
            if (Pattern.compile(pattern).matcher(told.strip()).find()) {
                return;
            }
            Thread.sleep(50);
        } while (System.nanoTime() < until);
        throw new AssertionError(lack + " says after 30 s: " + told);
    }

    // Machinery.

    static void start(int at) throws IOException {
        // With more cores than there are, no node ties its thread to one that others use.
        ProcessBuilder node = new ProcessBuilder(thalweg, "serve", "--dev", "--until-input-ends",
            "--shards", "1", "--cores", "8", "--node-id", "" + (at + 1), "--listen",
            ADDRESSES.get(at), "--peers", String.join(",", PEERS), "--data-dir",
            folder + "/node" + (at + 1));
        File log = new File(folder, "node" + (at + 1) + ".log");
        node.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log));
        NODES[at] = node.start();
    }

    static List<String> freeAddresses(int count) throws IOException {
        List<ServerSocket> held = new ArrayList<>();
        List<String> addresses = new ArrayList<>();
        for (int at = 0; at < count; at++) {
            held.add(new ServerSocket(0, 1, InetAddress.getLoopbackAddress()));
            addresses.add("127.0.0.1:" + held.get(at).getLocalPort());
        }
        for (ServerSocket socket : held) {
            socket.close();
        }
        return addresses;
    }

    public static void main(String[] arguments) throws Exception {
        thalweg = arguments[0];
        folder = arguments[1];
        List<String> free = freeAddresses(2 * COUNT);
        ADDRESSES.addAll(free.subList(0, COUNT));
        PEERS.addAll(free.subList(COUNT, 2 * COUNT));
        Files.createDirectories(Path.of(folder));
        for (int at = 0; at < COUNT; at++) {
            start(at);
        }
        Tools.bootstrap = String.join(",", ADDRESSES);
        Tools.play(PARTS, List.of(arguments).subList(2, arguments.length));
    }
}
