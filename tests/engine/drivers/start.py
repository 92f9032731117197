"""Runs the image by Testcontainers for Python until the input ends: start.py [kraft]."""

import sys

from testcontainers.community.kafka import KafkaContainer

# `with_kraft` reads the tag as a version of Confluent's.
is_kraft = sys.argv[1:] == ["kraft"]
with KafkaContainer("thalweg:8.0.0").with_kraft() if is_kraft else KafkaContainer("thalweg") as it:
    print(it.get_bootstrap_server(), flush=True)
    sys.stdin.read()
