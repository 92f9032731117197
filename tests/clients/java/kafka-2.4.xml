<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>thalweg.tests</groupId><artifactId>oldest-kafka</artifactId><version>1</version>
  <packaging>pom</packaging>
  <!-- The oldest source of `thalweg mirror`. It depends on ZooKeeper. -->
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>2.4.1</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.28</version></dependency>
  </dependencies>
</project>
