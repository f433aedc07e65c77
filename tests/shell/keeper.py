"""The shell against a model of ClickHouse Keeper's limits."""

import manual
import pages
from rig import has, same, scratch
from standins import Keeper


def keeper_model_runs_the_manual(rig):
    rig.put({"/model": b""})
    server, folder = f"{Keeper(rig).address}/model", scratch()
    steps = [step for step in manual.of_test("shell", pages.__file__) if not any(word in step.text for word in ("whoami", "watchers", "quota"))]
    for step in steps:
        done = rig.run("bash", "-eo", "pipefail", "-c", f"cd {folder}\n" + step.text.replace("127.0.0.1:2181", server), RINGKEEPER_SERVER=server)
        manual.compare(step.elsewhere(), done.out + done.err)
    return f"{len(steps)} commands"


def keeper_model_says_what_it_lacks(rig):
    server = Keeper(rig).address
    cases = {"whoami": "since 3.7", "watch -r /": "needs a server with addWatch", "tail -r /": "needs a server with addWatch",
             "top paths -i 0": "needs a ringkeeper", "watchers /": "empty answer to `wchp`", "create --ttl 1h /k": "lack --ttl and --container",
             "create --container /k": "lack --ttl and --container", "--login sasl --user me ls": "SASL may not be configured"}
    runs = {line: rig.shell("-s", server, "--connect-timeout", "8", *line.split(), code=None, RINGKEEPER_PASSWORD="x") for line in cases}
    same({line: done.err for line, done in runs.items() if done.returncode not in (7, 9) or cases[line] not in done.err}, {})


def keeper_model_without_a_leader_is_passed_over(rig):
    has(rig.shell("-s", f"{Keeper(rig, has_leader=False).address},{Keeper(rig).address}", "ls", "/").out, "zookeeper")


CHECKS = [keeper_model_runs_the_manual, keeper_model_says_what_it_lacks, keeper_model_without_a_leader_is_passed_over]
