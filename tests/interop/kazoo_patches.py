"""Changes to a copy of kazoo's tests, so that they do not depend on how fast their threads run. No assertion is taken out."""

import re
from pathlib import Path

import servers

WAIT = "from kazoo.tests.util import wait; wait"

# (file, old text, new text). These tests race with their own threads, whatever the server does.
RACES = [
    # The harness would hide a server that turns its first client away.
    ("testing/harness.py", "MAX_INIT_TRIES = 5", "MAX_INIT_TRIES = 1"),
    # The next contender may hold the lock before the test has seen that nobody does.
    ("tests/test_lock.py", "\n                while self.active_thread:", "\n                while self.active_thread == contender:"),
    # The session must end while the semaphore waits, and the semaphore clears its event as soon as it wakes.
    ("tests/test_lock.py", "        # Fired in a separate thread to make sure we can see the effect\n",
     f"        {WAIT}(lambda: self.client._child_watchers.get(self.client.chroot + self.lockpath))\n"
     "        woken = expire_semaphore.wake_event.set = MagicMock(wraps=expire_semaphore.wake_event.set)\n"),
    ("tests/test_lock.py", "expire_semaphore.wake_event.wait()", "wait(lambda: woken.called)"),
    # The reply may be read before the connection is dropped.
    ("tests/test_connection.py",
     '        result = self.client.set_async(path, b"a" * 1000 * 1024)\n        self.client._call(_CONNECTION_DROP, None)\n',
     '        with patch.object(self.client._connection, "_read_socket", return_value=None):\n'
     '            result = self.client.set_async(path, b"a" * 1000 * 1024)\n'
     "            self.client._call(_CONNECTION_DROP, None)\n"
     "            wait(result.ready)\n"),
    # A new session calls the watcher with the old children, too. That may happen while the test reads the list.
    ("tests/test_watchers.py", "update.wait(20)", f'{WAIT}(lambda: "george" in all_children)'),
    ("tests/test_watchers.py",
     "while all_children:\n                all_children.pop()\n            all_children.extend(children)", "all_children[:] = children"),
    # The watcher sets its event before it returns and is removed.
    ("tests/test_watchers.py", '"smith")\n        update.wait(10)\n        assert session_watcher not in',
     f'"smith")\n        {WAIT}(lambda: session_watcher not in self.client.state_listeners)\n        assert session_watcher not in'),
    # A tenth of a second stands for "until they have heard of the change".
    ("tests/test_partitioner.py", "time.sleep(0.1)", f"{WAIT}(lambda: not any(one.acquired for one in self.__partitioners))"),
    # Another thread may open a socket with the number of the closed file. None gets a number this high.
    ("tests/test_selectors_select.py", "fd = fp.fileno()\n            fp.close()",
     "fd = os.dup2(fp.fileno(), 1000)\n            os.close(fd)"),
]

# Bounds that only a quiet machine keeps.
BOUNDS = [
    ("tests/util.py", "timeout = 9", "timeout = 60"),
    ("tests/test_cache.py", "timeout=10", "timeout=60"),
    ("tests/test_client.py", "self.client.start(5)", "self.client.start(60)"),
    ("tests/test_lease.py", "timeout=0.8", "timeout=15"),
    ("tests/test_lock.py", "timeout * 3", "60"),
    ("tests/test_queue.py", "q.get(0.1)", "q.get(4)"),
    # This wait shows that nothing comes, unlike the others of ten seconds.
    ("tests/test_watchers.py", "update.wait(10)\n        assert session_watcher not", "update.wait(4)\n        assert session_watcher not"),
    ("tests/test_watchers.py", "asy.get(timeout=1)", "asy.get(timeout=60)"),
    ("tests/test_watchers.py", "for retry in range(5)", "for retry in range(35)"),
    ("tests/test_watchers.py", "self.path, 0.5)", "self.path, 3)"),
    # Partitioners must join within this time of each other. The tests that join late must still do so between the first two locks.
    ("tests/test_partitioner.py", "time_boundary=0.2", "time_boundary=1.5"),
    ("tests/test_partitioner.py", "default_delay_time + 1", "default_delay_time + 2"),
    ("tests/test_partitioner.py", "wait_for_acquire(14)", "wait_for_acquire(60)"),
]

# In these files every `wait(seconds)` gets a minute, but for those named: they show that nothing comes.
SILENCES = {
    "testing/harness.py": (),
    "tests/test_client.py": ("cv.wait(0.5)", "condition.wait(3)"),
    "tests/test_connection.py": (),
    "tests/test_election.py": (),
    "tests/test_lock.py": (),
    "tests/test_queue.py": (),
    "tests/test_watchers.py": ("update.wait(0.2)", "update.wait(0.5)", "update.wait(4)"),
}


def apply(package: Path) -> None:
    """Changes the files below `package`, a copy of kazoo's folder `kazoo`."""
    for name, old, new in RACES + servers.figure([], BOUNDS):
        text = (package / name).read_text()
        if old not in text:
            raise ValueError(f"kazoo's {name} does not contain {old!r}")
        (package / name).write_text(text.replace(old, new))
    for name, silences in servers.figure({}, SILENCES).items():
        (package / name).write_text(patient((package / name).read_text(), silences))


def patient(text: str, silences: tuple[str, ...]) -> str:
    return re.sub(r"(\w+)\.wait\([\d.]+\)", lambda call: call[0] if call[0] in silences else f"{call[1]}.wait(60)", text)
