"""zkCli.sh prints events on another thread than its other output."""

import os
import subprocess


def test_the_connection_is_printed_whole_before_the_welcome(ensemble, tmp_path):
    where = ensemble(1)[1].where
    zkcli = tmp_path / "zkCli.sh"
    zkcli.symlink_to(os.path.abspath(os.environ["RINGKEEPER_BIN"]))
    command = [zkcli, "-server", where, "-waitforconnection"]
    outputs = {subprocess.run(command, input="", capture_output=True, text=True, timeout=60).stdout for _ in range(200)}
    assert outputs == {f"Connecting to {where}\n\nWATCHER::\n\nWatchedEvent state:SyncConnected type:None path:null zxid: -1\n"
                       "Welcome to ZooKeeper!\nJLine support is disabled\n"}
