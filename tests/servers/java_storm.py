"""Apache's Java clients, with TLS and the slowest usual key, all reconnect at once. A step of `nightly`."""

import os
import subprocess
from pathlib import Path

from desk import Desk, metric
from fixture import servers, wait_for
from test_storms import secure

COUNT = 1000


def test_a_fleet_of_java_clients_gets_back_in(ensemble):
    Desk(three := ensemble(3, start=False, tick=2000))
    certificate = secure(three, "rsa:4096")
    options = ["client.secure=true", "clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
               f"ssl.trustStore.location={certificate}"]
    command = ["java", "-Xmx4g", "-XX:+ExitOnOutOfMemoryError", *(f"-Dzookeeper.{it}" for it in options),
               "-cp", servers.classpath("apache39"),
               Path(__file__).with_name("Fleet.java"), ",".join(f"127.0.0.1:{it.secure[1]}" for it in three.members), str(COUNT)]
    with three, subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as java:
        def all_are_in():
            print(file=java.stdin, flush=True)
            connected, expired = map(int, java.stdout.readline().split())
            assert not expired
            return connected == COUNT and sum(metric(it, "num_alive_connections") for it in three.members) >= COUNT

        wait_for("the fleet is in", all_are_in, 180, 0.5)
        for member in three.members:
            member.process.kill()
        for member in three.members:
            member.process.wait()
            member.launch(before=["taskset", "-c", str(min(os.sched_getaffinity(0)))])
        three.settle()
        epoch = metric(three.leader(), "ringkeeper_epoch")
        wait_for("the fleet is back", all_are_in, 180, 0.5)
        assert metric(three.leader(), "ringkeeper_epoch") == epoch
