#!/usr/bin/env tests/python
"""Records what /sys and /proc show on emulated hosts, for the tests in src/tools/tune. It rewrites hosts/.

A line of a recording is `PATH:LINE OF THE FILE` with a tab behind the colon, or `PATH -> TARGET`.
"""

import tempfile
from pathlib import Path

from guest import Guest, servers

HERE = Path(__file__).resolve().parent

SOCKETS = """-smp 32,sockets=2,cores=8,threads=2 -object memory-backend-ram,id=a,size=512M -object memory-backend-ram,id=b,size=512M
    -numa node,memdev=a,cpus=0-15 -numa node,memdev=b,cpus=16-31 -device pxb,id=far,bus_nr=8,numa_node=1"""
QUOTA = ("cd /sys/fs/cgroup; echo +cpu >cgroup.subtree_control; mkdir -p pod/server; echo 250000 100000 >pod/cpu.max; "
         "echo $$ >pod/server/cgroup.procs")
HOSTS = {"laptop": ("-smp 8,cores=4,threads=2", "true"), "two-sockets": (SOCKETS, "true"), "container": ("-smp 16,cores=16", QUOTA)}

LINKS = "/sys/class/net/eth0 /sys/block/vda /sys/dev/block/*"
FILES = """/sys/devices/system/cpu/online /sys/devices/system/cpu/isolated /sys/devices/system/cpu/cpu*/topology/thread_siblings_list
    /sys/devices/system/node/online /sys/devices/system/node/node*/cpulist /sys/fs/cgroup/pod/cpu.max
    /sys/kernel/mm/transparent_hugepage/enabled /proc/self/cgroup /proc/self/mountinfo /proc/self/limits /proc/net/route /proc/swaps
    /proc/sys/kernel/osrelease /proc/sys/kernel/numa_balancing /proc/sys/net/core/somaxconn /proc/irq/*/smp_affinity_list
    $(find /sys/devices/pci* -name numa_node -o -name scheduler -o -name rotational -o -name mtu -o -path '*/msi_irqs/*')"""

servers.install("guest")
for name, (machine, prepare) in HOSTS.items():
    with tempfile.TemporaryDirectory() as folder, Guest(Path(folder), machine) as guest:
        guest.run(prepare)
        text = guest.run(f"awk '{{ print FILENAME \":\\t\" $0 }}' $(ls -d {' '.join(FILES.split())} 2>/dev/null | cat)")
        text += guest.run(f'for link in {LINKS}; do echo "$link -> $(readlink $link)"; done')
        (HERE / f"hosts/{name}.txt").write_text("".join(f"{line.rstrip()}\n" for line in text.splitlines() if not line.endswith(":\t")))
