"""Members that cannot write beside zoo.cfg keep their lists of servers in their data directories."""

import pytest
from desk import Desk
from fixture import wait_for


@pytest.mark.parametrize("reconfig", ["true", "false"])
def test_two_of_four_members_restart_alone_after_two_were_removed(ensemble, reconfig):
    four = ensemble(4, start=False, settings="reconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes\n")
    for member in four.members:
        # No user can replace a directory by a file, not even root.
        for suffix in "tmp", "dynamic.next.tmp":
            member.cfg.with_name(f"{member.cfg.name}.{suffix}").mkdir(parents=True)
    desk = Desk(four.__enter__())
    for sid in 4, 3:
        desk.run("member", "remove", str(sid))
        four[sid].stop()
    for member in four[1], four[2]:
        member.kill()
        assert "dynamicConfigFile" not in member.cfg.read_text()
        member.cfg.write_text(member.cfg.read_text().replace("reconfigEnabled=true", f"reconfigEnabled={reconfig}"))
    # The list in zoo.cfg would need three voters.
    for member in four[1], four[2]:
        member.launch()
    wait_for("both serve", lambda: four[1].serves() and four[2].serves(), 30)
    with four[1].connect() as client:
        assert client.get("/zookeeper/config")[0].count(b"server.") == 2
