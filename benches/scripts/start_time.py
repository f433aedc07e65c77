#!/usr/bin/env tests/python
"""Measures one whole command, from the start of the process to its end, against a local server. It judges nothing."""

import statistics
import subprocess
import time

import servers

with servers.Server("ringkeeper", "admin.enableServer=false\n") as server:
    times = {"zkCli.sh -server": [], "ringkeeper shell -s": []}
    for _ in range(50):
        for words, all_ms in times.items():
            began = time.perf_counter()
            subprocess.run([*words.split(), f"127.0.0.1:{server.port}", "ls", "/"], executable=servers.ringkeeper_binary(), check=True,
                           stdout=subprocess.DEVNULL)
            all_ms.append(1000 * (time.perf_counter() - began))
    for words, all_ms in times.items():
        print(f"{words} HOST ls /: median {statistics.median(all_ms):.1f} ms, least {min(all_ms):.1f} ms, most {max(all_ms):.1f} ms")
