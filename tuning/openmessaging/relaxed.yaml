# The OpenMessaging Benchmark's Kafka driver, with topics
# that acknowledge before the flush, as Kafka does by default.
# The same file gives Kafka the same durability.
name: Thalweg-relaxed
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver

# For a cluster, set 3 here and min.insync.replicas=2 below.
replicationFactor: 1

# Versions of the driver that have this key delete every topic of the cluster if it is true.
reset: false

topicConfig: |
  flush.messages=9223372036854775807
  min.insync.replicas=1

commonConfig: |
  bootstrap.servers=localhost:9092

producerConfig: |
  acks=all
  linger.ms=1
  batch.size=131072

consumerConfig: |
  auto.offset.reset=earliest
  enable.auto.commit=true
