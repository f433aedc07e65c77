"""The file of `bench --save`. A later release must show its figures, and repeat its load."""

import json
from pathlib import Path

from common import BINARY, expect, run, scratch
from directories import serving

LOAD = "--connections", "4", "--keys", "50", "--duration", "200ms", "--rounds", "2"


def record(file: Path) -> None:
    expect(not file.exists(), f"{file} exists, and a release's data never change")
    with serving({1: (folder := scratch()) / "data"}, False) as (server,):
        run(BINARY, "bench", "--server", f"127.0.0.1:{server.port}", "--name", "kept", "--save", folder / "saved.json", *LOAD)
    run("tar", "-cJf", file, "-C", folder, "saved.json")


def is_a_baseline(file: Path) -> None:
    run("tar", "-xf", file, "-C", folder := scratch())
    saved = json.loads((baseline := folder / "saved.json").read_text())
    with serving({1: folder / "data"}, False) as (server,):
        options = "--server", f"127.0.0.1:{server.port}", "--rounds", "2", "--save", folder / "new.json", "--json"
        said = json.loads(run(BINARY, "bench", "--baseline", baseline, *options))
    rates = [it["ops_per_s"] for it in saved["rounds"]]
    expect(min(rates) - 1 <= said["ratios"]["ops_per_s"]["reference"] <= max(rates) + 1, f"the rates were {rates}: {said}")
    expect(said["reference_name"] == saved["name"], f"the baseline has lost its name: {said}")
    # A run may lengthen its rounds on a slow machine.
    loads = [it["load"] | {"duration": None} for it in (saved, json.loads((folder / "new.json").read_text()))]
    expect(loads[0] == loads[1], f"the load was {loads[0]} and is {loads[1]}")
