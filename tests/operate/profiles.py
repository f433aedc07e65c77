"""Profiles: what wins over what, and what a broken one may stop."""

import os
import subprocess

from common import LONG, RECONFIG, Cluster, expect, kinds, servers, wait_for, with_admin_ports


class Desk:
    """An operator with a home of their own, and a standalone server."""

    def __enter__(self):
        self.cluster = with_admin_ports(Cluster(kinds("rk"), settings=RECONFIG.replace("reconfigEnabled=true\n", "")))
        self.server, self.home = self.cluster[1], self.cluster.directory / "home"
        self.folder = self.home / ".config/ringkeeper/profiles"
        self.nobody = f"127.0.0.1:{servers.unused_ports(1)[0]}"
        self.home.mkdir()
        self.server.line = lambda _: ""
        self.cluster.launch()
        wait_for("the server serves", self.server.status, LONG)
        return self

    def __exit__(self, *_):
        self.cluster.close()

    def run(self, line, code=0, says="", name="ringkeeper", cwd=None, **variables):
        inherited = {key: value for key, value in os.environ.items() if not key.startswith(("RINGKEEPER_", "XDG_"))}
        done = subprocess.run([name, *line.split()], executable=servers.ringkeeper_binary(), cwd=cwd or self.home, timeout=LONG, text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, env=inherited | {"HOME": str(self.home)} | variables)
        said = done.stdout + done.stderr
        expect(code in (None, done.returncode) and says in said, f"{line}: exit code {done.returncode}, not {code} and {says!r}:\n{said}")
        expect("hush" not in said, f"{line} shows a password:\n{said}")
        return said


def precedence():
    with Desk() as desk:
        run, server, nobody = desk.run, desk.server, desk.nobody
        (desk.home / "pw").write_text("test\n")
        run(f"profile set here -s {server.where} --admin {server.admin} --user super --password-file pw")
        run(f"profile set away -s {nobody} --admin {nobody}")
        run("shell --profile here create /locked")
        run("shell --yes acl /locked ip:192.0.2.1:r --profile here")
        for line in ("shell cat /locked", "status --wait 60", "slow", "bench -q --duration 100ms --connections 1 --keys 1"):
            run(f"{line} --profile here", cwd="/")
        run("shell cat /locked", RINGKEEPER_PROFILE="here")
        run("shell cat /locked --profile here", RINGKEEPER_PROFILE="away")

        run(f"shell ls / --profile away -s {server.where}")
        run("shell ls / --profile away", says="RINGKEEPER_SERVER=", RINGKEEPER_SERVER=server.where)
        run(f"slow --profile away --admin {server.admin}")
        run("shell cat /locked --profile here", 6, RINGKEEPER_PASSWORD="hush")
        run("shell ls / --profile here --user other", 2, "user other has no password")

        run("profile use here")
        run("profile list", says=f"  away  {nobody}\n* here  {server.where}\n")
        run("profile show", says=f"password-file = {desk.home}/pw\n")
        run("shell cat /locked")
        run("shell ls /", 7, nobody, RINGKEEPER_PROFILE="away")
        # The default's login stays away from a server that is named.
        run(f"shell cat /locked -s {server.where}", 6)
        run("shell cat /locked", 6, RINGKEEPER_SERVER=server.where)

        # A path leads from the profile's folder, and a flag may count on the profile's trust store.
        (desk.home / "team").mkdir()
        (desk.home / "team/zk.conf").write_text(f"server = {server.where}\r\nuser = super\r\npassword-file = ../pw # beside it\r\n")
        run(f"shell cat /locked --profile {desk.home}/team/zk.conf", cwd="/")
        run("shell ls / --profile here --key-store pw", 2, "--trust-store")
        run("profile set away --trust-store pw")
        run("shell ls / --profile away --key-store pw", 2, f"{desk.home}/pw")
        run("profile set away --unset trust-store --unset admin")
        expect((desk.folder / "away.conf").read_text() == f"server = {nobody}\n", "--unset has left something")
        run("profile remove here")
        run("profile show", 1, "no default profile")

        run(f"profile set listed -s {server.where} --admin {nobody},{server.admin} --user super --password-file pw")
        for line in "history /locked", "shell cat /locked --at now", "backup save copy", "status --wait 60":
            expect(nobody not in run(f"{line} --profile listed"), f"{line} has not passed over the dead admin port")
        run("shell watchers /locked --profile listed", 1, "No watcher of /locked")
        expect(nobody in run("slow --profile listed"), "slow does not name the admin port that it skipped")


def broken():
    with Desk() as desk:
        run, server = desk.run, desk.server
        run(f"profile set mine -s {server.where} --admin {server.admin}")
        run("profile use mine")
        run("status --profile mien", 2, "there is no profile mien; the profiles are mine [RK6050]")
        run("profile use mien", 1, "there is no profile mien")
        file = desk.folder / "mine.conf"
        good = file.read_text()
        for flags in ("--password-file hush", "--user super:hush", "--server a:b", "--any-host-name"):
            run(f"profile set mine {flags}", 1, "RK6051")
        expect(file.read_text() == good, "a refused change has touched the file")

        file.write_text(good + "user = super\npassword-file = hush\n")
        run("status", 2, "mine.conf:4: password-file must name a file")
        run("profile show", says="password-file refers to a file that does not exist")
        file.write_text("")
        run("shell ls /", 2, "mine.conf sets nothing")
        file.write_text(good + "password = hush\n")
        run("shell ls /", 2, "mine.conf:3: a profile must not hold a password")
        run("profile list", says="cannot be used")
        run(f"shell ls / -s {server.where}")
        for variables in ({}, {"RINGKEEPER_PROFILE": "mine"}, {"RINGKEEPER_PROFILE": "absent"}):
            for line in ("help", "status --help", "completions bash", f"health {server.cfg}", f"check-config {server.cfg}"):
                run(line, **variables)
            said = run("history / --data-dir absent", None, **variables)
            expect("absent" in said and "RK6050" not in said, said)
            run("serve absent.cfg", 2, "absent.cfg: cannot be read", **variables)
            run(f"--config {server.directory} -server {server.where} ls /", says="[zookeeper]", name="zkCli.sh", **variables)
