import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.List;

import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.*;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.AddPartitionsToTxnRequest;
import org.apache.kafka.common.requests.RequestHeader;

/**
 * AddPartitionsToTxn 4, as Kafka's library encodes it. Brokers of Kafka 3.6 and 3.7 send it, and no
 * client does.
 *
 * Verification.java BOOTSTRAP
 */
public class Verification {
    static final short VERSION = 4;

    public static void main(String[] arguments) throws Exception {
        AddPartitionsToTxnTopicCollection topics = new AddPartitionsToTxnTopicCollection();
        topics.add(new AddPartitionsToTxnTopic().setName("golden-absent").setPartitions(List.of(0)));
        AddPartitionsToTxnTransactionCollection transactions =
            new AddPartitionsToTxnTransactionCollection();
        transactions.add(new AddPartitionsToTxnTransaction().setTransactionalId("golden-verified")
            .setProducerId(7).setVerifyOnly(true).setTopics(topics));
        RequestHeader header = new RequestHeader(ApiKeys.ADD_PARTITIONS_TO_TXN, VERSION, "golden", 1);
        ByteBuffer frame = AddPartitionsToTxnRequest.Builder.forBroker(transactions).build(VERSION)
            .serializeWithHeader(header);
        String[] address = arguments[0].split(":");
        try (Socket socket = new Socket(address[0], Integer.parseInt(address[1]))) {
            DataOutputStream out = new DataOutputStream(socket.getOutputStream());
            out.writeInt(frame.remaining());
            out.write(frame.array(), frame.position(), frame.remaining());
            DataInputStream in = new DataInputStream(socket.getInputStream());
            in.readNBytes(in.readInt());
        }
    }
}
