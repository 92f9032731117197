# A workload of the OpenMessaging Benchmark with the load of loadgen's preset java-50k.
name: 50,000 records of 1 KiB a second over 16 partitions

topics: 1
partitionsPerTopic: 16

producersPerTopic: 1
producerRate: 50000
messageSize: 1024
# This file comes with the benchmark. The path is relative to its directory.
payloadFile: payload/payload-1Kb.data

subscriptionsPerTopic: 1
consumerPerSubscription: 1
consumerBacklogSizeGB: 0

testDurationMinutes: 5
