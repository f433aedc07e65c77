"""The prompt, in a pseudo-terminal."""

import fcntl
import os
import re
import signal
import subprocess
import termios
from contextlib import suppress

from rig import Running, has, same


class Terminal(Running):
    def __init__(self, rig, *words):
        self.master, self.slave = os.openpty()
        termios.tcsetwinsize(self.slave, (40, 120))
        os.set_blocking(self.master, False)
        self.raw, self.seen = b"", {"out": 0}
        self.process = subprocess.Popen(words, stdin=self.slave, stdout=self.slave, stderr=self.slave, cwd=rig.folder, start_new_session=True,
                                        env=rig.env | {"TERM": "xterm"}, preexec_fn=self.take_over)

    @staticmethod
    def take_over():
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)
        signal.signal(signal.SIGINT, signal.SIG_DFL)

    def text(self, _=None):
        """Without the terminal's codes. `¶` stands where the editor begins to read a line."""
        with suppress(BlockingIOError):
            while True:
                self.raw += os.read(self.master, 65536)
        return re.sub(r"\x1b\[[?\d;]*[a-zA-Z]|\r", "", self.raw.decode(errors="replace").replace("\x1b[?2004h", "¶"))

    def play(self, *steps):
        for keys, shown in steps:
            os.write(self.master, keys.encode())
            self.says(f"(?s){shown}")


def at_the_prompt(rig):
    rig.put({"/typed/two words/leaf": b"found it", "/typed/twin": b""})
    terminal = Terminal(rig, "ringkeeper", "shell")
    terminal.play(
        ("", "standalone.*¶.* /> "), ("cd /typ\t\r", "¶.*/typed> "), ("cat ", "Print a value"), ("tw\t", "twin +two words"),
        ("o\t\t\r", "found it\n¶"), ("ls --lo\t\r", r"NAME +SIZE.*twin +0 B.*¶"), ("pw", "pwd"), ("\x1b[C\r", "\n/typed\n¶"),
        ("set twin hunter2\r", "¶"), ("sett twin hunter2\r", "similar.*¶"), ("create -e mine hunter2\r", "¶"), ("half a line\x03", "¶"),
        ("watch twin\r", "Watching"), ("\x03", "¶"), ("ls\r", "mine +twin +two words/\n¶"), ("help rm\r", "--recursive.*¶"),
        ("rm -r two\t\r", r"2 znodes.*\[y/N\]"), ("\r", "nothing was changed.*¶"), ("\x1b[A\r", r"\[y/N\]"), ("y\r", "¶"),
        ("top\r", "MEMBER.*standalone.*No paths"), ("c", r"\[q\]uit\n\nHOST"), ("q", "¶"),
        ("login bob\r", "Password: "), ("swordfish\r", "¶bob@"), ("whoami\r", "digest +bob.*¶"), ("\x04", ""))
    terminal.ends()
    same((rig.zk.get_children("/typed"), rig.zk.get("/typed/twin")[0]), (["twin"], b"hunter2"))
    same(termios.tcgetattr(terminal.slave)[3] & termios.ECHO, termios.ECHO)
    history = rig.folder / "ringkeeper/history"
    has(history.read_text(), "cd /typed/\n")
    same((re.findall("hunter2|swordfish", history.read_text()), "swordfish" in terminal.text(), history.stat().st_mode & 0o77), ([], False, 0))
    Terminal(rig, "ringkeeper", "shell").play(("", "¶"), ("\x1b[A", "whoami"), ("\x15exit\r", ""))


def zkcli_at_the_prompt(rig):
    terminal = Terminal(rig, "zkCli.sh", "-server", rig.address, "-waitforconnection")
    terminal.play(("", rf"JLine support is enabled.*\[zk: {rig.address}\(CONNECTED\) 0\] "), ("ls /zook\t\r", r"\[config, quota\]\n¶"),
                  ("clo\t\r", r"\(CLOSED\) 2\] "), ("quit\r", ""))
    terminal.ends()


CHECKS = [at_the_prompt, zkcli_at_the_prompt]
