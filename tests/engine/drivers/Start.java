import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Runs the image by Testcontainers for Java until the input ends. */
public class Start {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse("thalweg").asCompatibleSubstituteFor("apache/kafka");
        try (var container = new KafkaContainer(image)) {
            container.start();
            System.out.println(container.getBootstrapServers());
            System.in.readAllBytes();
        }
    }
}
