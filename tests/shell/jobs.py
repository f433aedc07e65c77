"""No process of the job of `lock` or `elect` runs when the lock passes on."""

import os
import signal
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from recipes import is_dead
from rig import Rig, Running, has, same
from terminal import Terminal

# Besides the program: a child, a child that ignores all signals, and such a child that has left its session and lost its parent.
DEAF = "sh -c 'trap \"\" TERM INT HUP; echo pid $$; exec sleep 120'"
JOB = f"echo program $$ guard $PPID; sh -c 'echo pid $$; exec sleep 120' & {DEAF} & (setsid {DEAF} &); wait"


class Holder:
    """A shell that runs JOB. It leads its own process group."""

    def __init__(self, rig: Rig, path: str, is_at_terminal: bool, command: str = "lock", *flags: str) -> None:
        self.rig, self.path = rig, path
        words = ["ringkeeper", "shell", "--session-timeout", "9", command, *flags, path, "--", "sh", "-c", JOB]
        self.shell = Terminal(rig, *words) if is_at_terminal else Running(rig, ["env", "--default-signal", "setsid", *words])
        self.pid = self.shell.process.pid
        program, self.guard = map(int, self.shell.says(r"program (\d+) guard (\d+)\n").groups())
        self.job = [program, *(int(self.shell.says(r"pid (\d+)\n")[1]) for _ in range(3))]

    def must_end_first(self) -> None:
        lock = self.rig.zk.Lock(self.path)
        lock.acquire(timeout=90)
        running = [pid for pid in self.job if not is_dead(pid)]
        lock.release()
        same((self.path, running), (self.path, []))


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[1])


def together(cases: list[Callable[[], None]]) -> None:
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda case: case(), cases))


def a_signal_ends_the_whole_job(rig: Rig) -> None:
    def case(number: signal.Signals, kill: Callable[[int, int], None], is_at_terminal: bool) -> None:
        command = "elect" if number == signal.SIGHUP else "lock"
        holder = Holder(rig, f"/j/{number.name}-{kill.__name__}-{is_at_terminal}", is_at_terminal, command)
        kill(holder.pid, number)
        holder.must_end_first()
        holder.shell.ends(-number if number == signal.SIGKILL else 128 + number)

    numbers = signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGKILL
    together([partial(case, number, kill, tty) for number in numbers for kill in (os.kill, os.killpg) for tty in (False, True)])


def other_ends_of_a_holder(rig: Rig) -> None:
    def ctrl_c() -> None:
        holder = Holder(rig, "/j/ctrl-c", True)
        holder.shell.play(("\x03", ""))
        holder.must_end_first()
        holder.shell.ends(130)

    def suspended_shell() -> None:
        holder = Holder(rig, "/j/suspended", False)
        os.kill(holder.pid, signal.SIGSTOP)
        holder.must_end_first()
        os.kill(holder.pid, signal.SIGCONT)
        holder.shell.ends(8)

    def killed_guard() -> None:
        holder = Holder(rig, "/j/guard", False)
        same(Path(f"/proc/{holder.guard}/comm").read_text(), "lock-guard\n")
        os.kill(holder.guard, signal.SIGKILL)
        holder.must_end_first()
        holder.shell.ends(9)

    def deleted_znode() -> None:
        holder = Holder(rig, "/j/deleted", True)
        rig.zk.delete(holder.path, recursive=True)
        holder.shell.ends(8)
        holder.must_end_first()

    together([ctrl_c, suspended_shell, killed_guard, deleted_znode])


def the_lock_waits_for_a_daemon(rig: Rig) -> None:
    os.mkfifo(gate := Path(rig.folder, "gate"))
    holder = rig.start("lock", "/j/daemon", "--", "sh", "-c", f"setsid cat {gate} & exit 3")
    holder.says("Waiting for the processes that it started", "err")
    same(rig.zk.Lock("/j/daemon").acquire(blocking=False), False)
    gate.write_text("finished")
    holder.ends(3)
    has(holder.text(), "finished")


def a_daemon_outlives_only_a_program_that_exits_by_itself(rig: Rig) -> None:
    def exits(command: str) -> None:
        os.mkfifo(gate := Path(rig.folder, f"gate-{command}"))
        holder = rig.start(command, "--leave-daemons", f"/j/left-{command}", "--", "sh", "-c", f"timeout 120 cat {gate} & exit 3")
        holder.ends(3)
        same(rig.zk.get_children(f"/j/left-{command}"), [])
        rig.run("timeout", "60", "sh", "-c", f"echo alive >{gate}")
        holder.says("alive")

    def ctrl_c() -> None:
        job = "trap 'exit 4' INT; (trap '' INT; exec sleep 120) & echo pid $!; wait"
        terminal = Terminal(rig, "ringkeeper", "shell", "lock", "--leave-daemons", "/j/left-ctrl-c", "--", "sh", "-c", job)
        daemon = int(terminal.says(r"pid (\d+)\n")[1])
        terminal.play(("\x03", ""))
        terminal.ends(4)
        same(is_dead(daemon), True)

    def killed_program() -> None:
        holder = Holder(rig, "/j/left-killed", False, "lock", "--leave-daemons")
        os.kill(holder.job[0], signal.SIGKILL)
        holder.shell.says("Waiting for the processes that it started", "err")
        rig.zk.delete(holder.path, recursive=True)
        holder.shell.ends(8)
        holder.must_end_first()

    together([partial(exits, "lock"), partial(exits, "elect"), ctrl_c, killed_program])


def a_piped_job_has_the_terminal_and_ends_alone(rig: Rig) -> None:
    job = "echo ready; read word </dev/tty; echo got $word $(cat) pid $$; exec sleep 120"
    for command in "lock", "elect":
        line = f"echo data | ringkeeper shell {command} /j/piped -- sh -c '{job}' | (cat; echo spared)"
        terminal = Terminal(rig, "sh", "-c", line)
        terminal.play(("", "ready"), ("typed\r", "got typed data"))
        program = int(terminal.says(r"pid (\d+)\n")[1])
        if command == "lock":
            rig.zk.delete("/j/piped", recursive=True)
        else:
            os.kill(parent_of(parent_of(program)), signal.SIGTERM)
        terminal.says("spared")
        terminal.ends(0)
        same(is_dead(program), True)


def a_job_has_the_terminal(rig: Rig) -> None:
    job = "trap 'echo caught' INT; echo ready; until read line </dev/tty; do :; done; echo got $line; exit 5"
    terminal = Terminal(rig, "ringkeeper", "shell", "lock", "/j/terminal", "--", "sh", "-c", job)
    terminal.play(("", "ready"), ("\x03", "caught"), ("typed\r", "got typed"))
    terminal.ends(5)
    same(terminal.text().count("caught"), 1)


def a_job_inherits_what_the_shell_has(rig: Rig) -> None:
    show = "grep SigIgn /proc/self/status; ls /proc/self/fd"
    direct, guarded = (subprocess.run(["nohup", *before, "sh", "-c", show], env=rig.env, input=b"", capture_output=True, check=True).stdout
                       for before in ([], ["ringkeeper", "shell", "lock", "/j/inherits", "--"]))
    same(guarded, direct)


CHECKS = [a_signal_ends_the_whole_job, other_ends_of_a_holder, the_lock_waits_for_a_daemon, a_job_has_the_terminal,
          a_daemon_outlives_only_a_program_that_exits_by_itself, a_piped_job_has_the_terminal_and_ends_alone,
          a_job_inherits_what_the_shell_has]
