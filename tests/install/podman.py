"""A podman with a store and networks of its own, and its default seccomp profile."""

import atexit
import os
import subprocess
from functools import cache

from common import NotRun, need_own_machine, run, scratch

# Podman's own limits of files and processes may be above what this process can have.
LIMITS = ["memlock=65536", "nofile=4096", "nproc=4096"]


@cache
def hindrance():
    """Sets podman up, and tries it with a program that is not ours. Returns why that fails."""
    folder, volumes = scratch(), scratch("/var/tmp")  # A volume in memory would count against its container.
    (folder / "containers.conf").write_text(
        f'[containers]\ndefault_ulimits={LIMITS}\nlog_driver="k8s-file"\nhttp_proxy=false\n'
        f'[engine]\nruntime="runc"\ncgroup_manager="cgroupfs"\nevents_logger="file"\nvolume_path="{volumes}"\n'
        f'[network]\nnetwork_backend="netavark"\nnetwork_config_dir="{folder}/networks"\n')
    (folder / "storage.conf").write_text(f'[storage]\ndriver="vfs"\ngraphroot="{folder}/store"\nrunroot="/run/containers"\n')
    os.environ.update(CONTAINERS_CONF=f"{folder}/containers.conf", CONTAINERS_STORAGE_CONF=f"{folder}/storage.conf")
    run("install", "-D", "/usr/bin/catatonit", folder / "root/init")
    tried = subprocess.run("podman network create --subnet=10.89.0.0/24 ensemble && "
                           f"podman run --rm --network=ensemble --cpus=0.5 --memory=64m --rootfs {folder}/root /init -V",
                           shell=True, capture_output=True, text=True)
    atexit.register(subprocess.run, "podman pod rm -af -t0; podman rm -af -t0", shell=True, capture_output=True)
    return tried.returncode and " ".join(tried.stderr.split())[-300:]


def podman(*words, **options):
    need_own_machine()
    if hindrance():
        raise NotRun(f"podman cannot run containers here: {hindrance()}")
    return run("podman", *words, **options)


def log_of(container):
    return run("sh", "-c", f"podman logs {container} 2>&1")
