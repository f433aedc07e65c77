#!/usr/bin/env python3
"""The shell, zkCli.sh and zkServer.sh, against ringkeeper and Apache 3.8 and 3.9.

    tests/shell/run.py [PATTERN]    only the checks whose names match, such as 'lock.*apache39'
"""

import re
import sys
from functools import cache, partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402
import skips  # noqa: E402

servers.use_venv()
skips.need_for_step("shell", "debian", "jars39")

from rig import Rig  # noqa: E402, I001
from common import judge, named  # noqa: E402
import commands, jobs, keeper, logins, pages, past, recipes, scripts, terminal, writes  # noqa: E401, E402

EVERYWHERE = [*pages.CHECKS, *commands.CHECKS, *recipes.CHECKS, logins.passwords]
CHECKS = {
    "ringkeeper": [*EVERYWHERE, *recipes.OUTAGES, *terminal.CHECKS, recipes.the_console, logins.tls, logins.kerberos, scripts.zkserver_life,
                   *jobs.CHECKS, *keeper.CHECKS, *past.CHECKS, *writes.CHECKS, *writes.OWN_CHECKS],
    "apache39": [*EVERYWHERE, logins.tls, recipes.locks_with_curator, pages.the_manuals_ensemble, *scripts.COMPARISONS, *writes.CHECKS],
    "apache38": [*EVERYWHERE, pages.the_manuals_ensemble, past.apache_has_no_history],
}


@cache
def rig_of(target):
    rig = Rig(target)
    rig.wait()
    return rig


def perform(check, target):
    return check(rig_of(target))


checks = [(f"{name}, {target}", partial(perform, check, target)) for target, some in CHECKS.items() for name, check in named(*some)]
judge("shell", [check for check in checks if re.search("".join(sys.argv[1:]), check[0])])
