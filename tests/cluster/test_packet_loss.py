"""A worker in its own network namespace loses all packets to the broker that coordinates transactions."""

import subprocess
import sys
import tempfile
import time
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from support import Ledger, Redrive, create_topics, kafka, run, wait_until

GATEWAY, WORKER, NOWHERE = "10.99.0.1", "10.99.0.2", "10.99.0.3"
GROUP_COORDINATOR, TRANSACTION_COORDINATOR = 1, 2
# The brokers advertise 127.0.0.1, so the worker's namespace routes that address to the test's.
ROUTE_LOOPBACK = "echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet"


def topology(bootstrap: str, listen: str) -> str:
    return f"""
        edition = 2
        app = "shop"
        kafka.bootstrap = {bootstrap.split(",")}
        http.listen = "{listen}:9464"
        [pipeline.orders]
        source = "orders"
        start = "earliest"
        output = "orders.done"
        handler.passthrough = {{}}
        retry.tiers = ["1s"]
    """


def is_ready(address: str) -> bool:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}:9464/ready"):
            return True
    except urllib.error.URLError:
        return False


class PacketLoss(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        brokers = self.directory / "kafka"
        self.bootstrap = kafka("start", brokers, "--nodes", "3")
        self.addCleanup(kafka, "wipe", brokers)
        leaders = {"__consumer_offsets": GROUP_COORDINATOR, "__transaction_state": TRANSACTION_COORDINATOR}
        topics = [NewTopic(name, 5, replica_assignment=[[leader, 3]] * 5) for name, leader in leaders.items()]
        create_topics(self.bootstrap, topics)
        self.coordinator_port = (brokers / f"node-{TRANSACTION_COORDINATOR}/port").read_text().strip()

        holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
        self.enterContext(holder)
        self.addCleanup(holder.kill)
        holder.stdout.readline()
        self.inside = ["nsenter", "--net", "--target", str(holder.pid)]
        link = f"ip link add gateway type veth peer name worker netns {holder.pid}"
        run("sh", "-ec", f"{ROUTE_LOOPBACK}; {link}; ip address add {GATEWAY}/24 dev gateway; ip link set gateway up")
        network = f"""
            {ROUTE_LOOPBACK}
            ip address add {WORKER}/24 dev worker
            ip link set worker up
            ip route add 127.0.0.1 via {GATEWAY} src {WORKER}
            # No interface has this hardware address, so packets that use table 9 are dropped silently.
            ip neighbour add {NOWHERE} lladdr 02:00:00:00:00:99 dev worker
            ip route add default via {NOWHERE} table 9
        """
        run(*self.inside, "sh", "-ec", network)

    def rule_that_drops_packets(self, action: str) -> None:
        run(*self.inside, "ip", "rule", action, "ipproto", "tcp", "dport", self.coordinator_port, "table", "9")

    def workers_with_partitions(self) -> int:
        admin = AdminClient({"bootstrap.servers": self.bootstrap})
        group = admin.describe_consumer_groups(["shop.orders"])["shop.orders"].result()
        return sum(bool(member.assignment.topic_partitions) for member in group.members)

    def test_another_worker_takes_over_within_45_seconds(self) -> None:
        ledger = Ledger(self.bootstrap, "orders")
        self.addCleanup(ledger.close)
        healthy = Redrive(self.directory / "healthy", topology(self.bootstrap, GATEWAY), {})
        cut_off = Redrive(self.directory / "cut-off", topology(self.bootstrap, WORKER), {}, self.inside)
        code, output = healthy.command("topics apply")
        self.assertEqual(code, 0, output)
        processes = [healthy.start(0), cut_off.start(1)]
        ledger.drain()
        wait_until("both workers have partitions", lambda: self.workers_with_partitions() == 2)
        ledger.drain()

        ledger.send()
        self.rule_that_drops_packets("add")
        dropped, first = time.monotonic(), ledger.send()
        wait_until("every partition is processed again", lambda: ledger.send() and ledger.has(first))
        took = time.monotonic() - dropped
        print(f"every partition was processed again after {took:.1f} s", file=sys.stderr)
        self.assertLess(took, 45, cut_off.log())
        self.assertEqual((is_ready(GATEWAY), is_ready(WORKER)), (True, False), cut_off.log())

        self.rule_that_drops_packets("delete")
        wait_until("the worker is back", lambda: is_ready(WORKER) and self.workers_with_partitions() == 2)
        ledger.drain()
        for process in processes:
            process.terminate()
        self.assertEqual([process.wait() for process in processes], [0, 0], cut_off.log())
        ledger.has([])
        self.assertEqual(ledger.found, ledger.sent)
