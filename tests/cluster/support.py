"""Starts brokers and redrive, and reads and writes topics with an independent client."""

import itertools
import os
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

PROJECT = Path(__file__).resolve().parents[2]
PARTITIONS = 6


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def kafka(*arguments: str | Path) -> str:
    return run(PROJECT / "scripts/kafka", *arguments)


def create_topics(bootstrap: str, topics: list[NewTopic]) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    for created in admin.create_topics(topics).values():
        created.result()

    # A broker learns of a topic a little after its creation, and until then reports that it does not exist.
    def leaders_answer() -> bool:
        partitions = [TopicPartition(it.topic, number) for it in topics for number in range(it.num_partitions)]
        offsets = admin.list_offsets({it: OffsetSpec.latest() for it in partitions})
        return not any(offset.exception() for offset in offsets.values())

    wait_until("the leaders know the new topics", leaders_answer)


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {description}")
        time.sleep(0.1)


class Redrive:
    """Runs commands on one topology. They get no variable of the caller, so no real credentials."""

    def __init__(self, directory: Path, topology: str, variables: dict[str, str], prefix: Sequence[str] = ()) -> None:
        directory.mkdir()
        (directory / "redrive.toml").write_text(topology)
        self._log = directory / "log"
        self._command = [*prefix, os.environ["REDRIVE_CLUSTER_BINARY"]]
        self._environment = variables | {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "REDRIVE_TOPOLOGY": str(directory / "redrive.toml"),
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def command(self, arguments: str) -> tuple[int, str]:
        """Returns the exit code and the output."""
        command = self._command + arguments.split()
        ran = subprocess.run(command, env=self._environment, capture_output=True, text=True, timeout=120)
        return ran.returncode, ran.stdout + ran.stderr

    def start(self, instance: int) -> subprocess.Popen[bytes]:
        with self._log.open("ab") as log:
            command = [*self._command, "run", "--instance", str(instance)]
            return subprocess.Popen(command, env=self._environment, stdout=log, stderr=log)

    def log(self) -> str:
        return self._log.read_text()


class Ledger:
    """Creates the topics NAME and NAME.done, and compares the records of both."""

    def __init__(self, bootstrap: str, name: str) -> None:
        create_topics(bootstrap, [NewTopic(topic, PARTITIONS) for topic in (name, f"{name}.done")])
        config = {"bootstrap.servers": bootstrap}
        self._source = name
        self._producer = Producer(config | {"enable.idempotence": True})
        self._consumer = Consumer(config | {"group.id": "ledger", "isolation.level": "read_committed"})
        self._consumer.assign([TopicPartition(f"{name}.done", it, OFFSET_BEGINNING) for it in range(PARTITIONS)])
        self._numbers = itertools.count()
        self.sent: Counter[bytes] = Counter()
        self.found: Counter[bytes] = Counter()

    def send(self) -> list[bytes]:
        """Sends one record to each partition, and returns their values."""
        values = [str(next(self._numbers)).encode() for _ in range(PARTITIONS)]
        for partition, value in enumerate(values):
            self._producer.produce(self._source, value, key=value, partition=partition)
        self._producer.flush()
        self.sent.update(values)
        return values

    def has(self, values: Sequence[bytes]) -> bool:
        """Reads the output, and returns whether it has these values."""
        self.found.update(record.value() or b"" for record in self._consumer.consume(10_000, timeout=0.1))
        return all(value in self.found for value in values)

    def drain(self) -> None:
        """Sends one more record to each partition, and waits for all records."""
        self.send()
        wait_until("every record has an output", lambda: self.has(list(self.sent)))

    def close(self) -> None:
        self._consumer.close()
