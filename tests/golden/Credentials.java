import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.List;

import org.apache.kafka.common.message.AlterClientQuotasRequestData;
import org.apache.kafka.common.message.CreateDelegationTokenRequestData;
import org.apache.kafka.common.message.DescribeDelegationTokenRequestData;
import org.apache.kafka.common.message.ExpireDelegationTokenRequestData;
import org.apache.kafka.common.message.RenewDelegationTokenRequestData;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/**
 * Sends the SASL, delegation token and quota requests in every version, encoded by Kafka's classes.
 * The recording proxy cannot log in, so Kafka answers most of them with an error.
 *
 * Credentials.java BOOTSTRAP
 */
public class Credentials {
    static final byte[] BYTES = "golden".getBytes();

    public static void main(String[] arguments) throws Exception {
        var renewer = new CreateDelegationTokenRequestData.CreatableRenewers()
            .setPrincipalType("User").setPrincipalName("golden");
        var owner = new DescribeDelegationTokenRequestData.DescribeDelegationTokenOwner()
            .setPrincipalType("User").setPrincipalName("golden");
        var quota = new AlterClientQuotasRequestData.EntryData()
            .setEntity(List.of(new AlterClientQuotasRequestData.EntityData()
                .setEntityType("user").setEntityName(null)))
            .setOps(List.of(new AlterClientQuotasRequestData.OpData()
                .setKey("request_percentage").setValue(12.5)));
        List<ApiMessage> requests = List.of(
            new SaslHandshakeRequestData().setMechanism("SCRAM-SHA-512"),
            new SaslAuthenticateRequestData().setAuthBytes(BYTES),
            new CreateDelegationTokenRequestData().setRenewers(List.of(renewer))
                .setMaxLifetimeMs(1000),
            new RenewDelegationTokenRequestData().setHmac(BYTES).setRenewPeriodMs(1000),
            new ExpireDelegationTokenRequestData().setHmac(BYTES).setExpiryTimePeriodMs(1000),
            new DescribeDelegationTokenRequestData().setOwners(List.of(owner)),
            new AlterClientQuotasRequestData().setEntries(List.of(quota)).setValidateOnly(true));
        for (ApiMessage request : requests) {
            ApiKeys api = ApiKeys.forId(request.apiKey());
            for (short version : api.allVersions()) {
                send(arguments[0], new RequestHeader(api, version, "golden", version), request);
            }
        }
    }

    static void send(String bootstrap, RequestHeader header, ApiMessage request) throws Exception {
        ByteBuffer frame = RequestUtils.serialize(
            header.data(), header.headerVersion(), request, header.apiVersion());
        String[] address = bootstrap.split(":");
        try (Socket socket = new Socket(address[0], Integer.parseInt(address[1]))) {
            DataOutputStream out = new DataOutputStream(socket.getOutputStream());
            out.writeInt(frame.remaining());
            out.write(frame.array(), frame.arrayOffset() + frame.position(), frame.remaining());
            DataInputStream in = new DataInputStream(socket.getInputStream());
            in.readNBytes(in.readInt());
        }
    }
}
