import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java client as a writer of transactions; see tests/clients/transaction_writer.py.
 *
 * TransactionWriter.java BOOTSTRAP TOPIC PARTITIONS FIRST
 */
public class TransactionWriter {
    static final int RECORDS = 3;
    static final long PACE_MS = Long.parseLong(System.getenv().getOrDefault("PACE_MS", "10"));

    static String bootstrap;
    static String topic;
    static int partitions;

    static KafkaProducer<String, String> begin() {
        // By default a leader that says nothing is waited for 30 s, a machine that is gone 10 s.
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap,
            "transactional.id", topic, "request.timeout.ms", 2_000,
            "socket.connection.setup.timeout.ms", 1_000);
        var strings = new StringSerializer();
        var producer = new KafkaProducer<String, String>(settings, strings, strings);
        insist(producer::initTransactions);
        return producer;
    }

    /** What came too late can be asked again, and is known by then. */
    static void insist(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException late) {
                System.err.println("again: " + late);
            }
        }
    }

    /** Whether it was committed. */
    static boolean write(KafkaProducer<String, String> producer, long number)
        throws InterruptedException {
        producer.beginTransaction();
        try {
            for (long record = number * RECORDS; record < (number + 1) * RECORDS; record++) {
                for (int partition = 0; partition < partitions; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, "", "" + record));
                }
                Thread.sleep(PACE_MS);
            }
            if (number % 3 != 2) {
                insist(producer::commitTransaction);
                return true;
            }
            // An abort drops what has not been sent yet, and there would be less to see.
            producer.flush();
        } catch (KafkaException failed) {
            System.err.println(number + " is aborted: " + failed);
        }
        insist(producer::abortTransaction);
        return false;
    }

    public static void main(String[] given) throws Exception {
        bootstrap = given[0];
        topic = given[1];
        partitions = Integer.parseInt(given[2]);
        var input = new Thread(Writer::awaitEnd);
        input.start();
        var producer = begin();
        for (long number = Long.parseLong(given[3]); input.isAlive(); number++) {
            try {
                int isCommitted = write(producer, number) ? 1 : 0;
                long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
                System.out.println(number + " " + isCommitted + " " + now);
            } catch (KafkaException failed) {
                System.err.println(number + " has an end that is not known: " + failed);
                producer.close(java.time.Duration.ZERO);
                producer = begin();
            }
        }
        producer.close();
    }
}
